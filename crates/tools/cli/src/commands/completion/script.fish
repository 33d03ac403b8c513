function __@PROGRAM@_candidates
    set -lx COMP_LINE (commandline -cp | string collect)
    set -lx PRAETOR_COMP_DESCRIBE 1
    @PROGRAM@ 2>/dev/null
end

# Without candidates the condition fails, and fish completes file names.
complete -c @PROGRAM@ -f -n '__@PROGRAM@_candidates | string length -q' -a '(__@PROGRAM@_candidates)'
