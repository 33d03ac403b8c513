#compdef @PROGRAM@

_@PROGRAM@() {
  local -a candidates
  local line="${words[1,CURRENT-1]} $PREFIX"
  candidates=(${(f)"$(COMP_LINE=$line COMP_POINT= PRAETOR_COMP_DESCRIBE=1 @PROGRAM@ 2>/dev/null)"})
  if (( $#candidates )); then
    candidates=("${(@)candidates/$'\t'/:}")
    _describe 'command or flag' candidates
  else
    compset -P 1 '-*='
    compset -P '@'
    _files
  fi
}

if [[ $funcstack[1] == _@PROGRAM@ ]]; then
  _@PROGRAM@ "$@"
else
  compdef _@PROGRAM@ @PROGRAM@
fi
