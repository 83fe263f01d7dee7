/** Rules as people write them: `lease:read,hold,quota:take=billing/`. A verb without its noun has that of the one before. Pure. */
import { checkRule, ProtocolError, type Rule } from '@leasehold/protocol'

/** Throws ProtocolError INVALID_ARGUMENT. */
export function readRule(text: string): Rule {
  const [, words = '', prefix] = /^([^=]*)(?:=(.*))?$/s.exec(text)!
  // An empty variable of a script must not open all names.
  if (prefix === '')
    throw new ProtocolError('INVALID_ARGUMENT', 'has no prefix behind its =: leave the = out for all names')
  let noun = ''
  const verbs = words.split(',').map((word) => {
    const verb = word.trim()
    if (!verb.includes(':')) return noun + verb
    noun = verb.slice(0, verb.indexOf(':') + 1)
    return verb
  })
  return checkRule({ prefix: prefix ?? '', verbs })
}

export function ruleText({ prefix, verbs }: Rule): string {
  const words = verbs.map((verb, at) => {
    const [noun, alone] = verb.split(':')
    return verbs[at - 1]?.startsWith(`${noun}:`) ? alone : verb
  })
  return `${words.join(',')}${prefix === '' ? '' : `=${prefix}`}`
}
