//! Day-to-day operation of an agent: signals, logs, connections and recursors.
