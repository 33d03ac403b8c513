//! Input past a limit is refused at once, and input below it is served.
