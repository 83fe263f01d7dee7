/** Completion in a real zsh, driven through a pseudo-terminal. */

import { spawnSync } from 'node:child_process'
import t from '#tap'
import { programsMissing } from '../../../deploy/programs.js'
import { MAIN } from '../../../support/process.js'
import { HANG_MS } from '../../../support/until.js'

const TYPED = `
  zmodload zsh/zpty
  zpty z "zsh -f -i"
  wait_for() { local out; output=; while [[ $output != *$1* ]]; do zpty -r z out || return 1; output+=$out; done }
  zpty -w z 'leasehold() { "$NODE" "$MAIN" "$@"; }'
  zpty -w z 'autoload -U compinit; compinit -u -D; source <(leasehold completion zsh); print rea""dy'
  wait_for ready
  zpty -w -n z $'leasehold quota \\t'
  wait_for 'delete a quota'
  print -r -- $output
  zpty -d z`

const skip = programsMissing('zsh')

t.test('zsh lists commands with their summaries', { skip }, async (t) => {
  const env = { ...process.env, NODE: process.execPath, MAIN }
  const { stdout } = spawnSync('zsh', ['-f', '-c', TYPED], { encoding: 'utf8', env, timeout: HANG_MS })
  t.match(stdout, /delete +-- delete a quota/)
})
