/**
 * `leasehold completion`: prints a shell completion script. The script calls `leasehold __complete` for its candidates
 * (framework/completion.ts).
 */
import { command } from '../framework/command.js'

const BASH = `# leasehold: completion for bash. In ~/.bashrc: source <(leasehold completion bash)
_leasehold() {
  local line=\${COMP_LINE:0:COMP_POINT} word about kept
  local -a words
  read -ra words <<< "$line"
  [[ $line == *[[:space:]] ]] && words+=('')
  # Readline replaces only the text after its last word break, such as a colon in a name.
  kept=\${words[\${#words[@]} - 1]}
  while [[ -n $kept && $COMP_WORDBREAKS != *"\${kept: -1}"* ]]; do kept=\${kept%?}; done
  COMPREPLY=()
  while IFS=$'\\t' read -r word about; do
    case $word in
      :files) compopt -o default 2> /dev/null ;;
      :programs) mapfile -t COMPREPLY < <(compgen -c -- "\${words[\${#words[@]} - 1]}") ;;
      *) COMPREPLY+=("\${word#"$kept"}") ;;
    esac
  done < <("\${words[0]}" __complete "\${words[@]:1}" 2> /dev/null)
}
complete -F _leasehold leasehold
`

const ZSH = `#compdef leasehold
# leasehold: completion for zsh. In ~/.zshrc, after compinit: source <(leasehold completion zsh)
_leasehold() {
  local word about
  local -a found
  while IFS=$'\\t' read -r word about; do
    case $word in
      :files) _files; return ;;
      :programs) _command_names -e; return ;;
      *) found+=("\${word//:/\\\\:}:$about") ;;
    esac
  done < <("\${words[1]}" __complete "\${(@)words[2,CURRENT]}" 2> /dev/null)
  (( $#found )) && _describe leasehold found
}
if [[ $funcstack[1] == _leasehold ]]; then _leasehold "$@"; else compdef _leasehold leasehold; fi
`

export const completion = command({
  name: 'completion',
  summary: 'print a completion script for bash or zsh',
  operands: [{ name: 'SHELL', choices: ['bash', 'zsh'] }],
  flags: {},
  notes: [
    'bash: add "source <(leasehold completion bash)" to ~/.bashrc.',
    'zsh: add "source <(leasehold completion zsh)" to ~/.zshrc, after compinit.',
    'Names are completed from the server at --url or LEASEHOLD_URL.',
  ],
  async run({ operands: [shell], io }) {
    io.out(shell === 'zsh' ? ZSH : BASH)
  },
})
