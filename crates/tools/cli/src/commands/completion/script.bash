# shellcheck shell=bash
complete -o default -C @PROGRAM@ @PROGRAM@
