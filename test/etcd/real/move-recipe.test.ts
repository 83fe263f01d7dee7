/**
 * Pastes the first step of "Move etcd" into a shell, with stand-ins for the tools of each etcd release. The tests of the
 * manual run the whole recipe with real tools, but only those of one release.
 */
import { spawnSync } from 'node:child_process'
import t from '#tap'
import { stepsUnder } from '../../tour/rehearsal.js'

/** No real program is found, and no signal is sent. */
const SHELL = 'PATH=/dev/null; rm() { :; }; cat() { :; }; kill() { echo stopped; }'
const ETCD = 'etcd() { :; }'
const ETCDUTL = 'etcdutl() { :; }'
const OLD_ETCDCTL = 'etcdctl() { :; }'
const NEW_ETCDCTL = 'etcdctl() { [ "$2" != restore ]; }'

t.test('"Move etcd" stops the members only if its tools can restore a snapshot', async (t) => {
  const { text } = stepsUnder('docs/operations/etcd.md', 'Move etcd')[0]!
  const paste = (...tools: string[]) => {
    const { status, stdout } = spawnSync('bash', ['-c', [SHELL, ...tools, text].join('\n')], { encoding: 'utf8' })
    return { failed: status !== 0, stdout }
  }
  const stopped = { failed: false, stdout: 'stopped\n' }
  const refused = { failed: true, stdout: '' }
  t.same(paste(ETCD, OLD_ETCDCTL), stopped, '3.4')
  t.same(paste(ETCD, NEW_ETCDCTL, ETCDUTL), stopped, '3.6')
  t.same(paste(ETCD, NEW_ETCDCTL), refused, 'without etcdutl')
  t.same(paste(ETCD, ETCDUTL), refused, 'without etcdctl')
  t.same(paste(NEW_ETCDCTL, ETCDUTL), refused, 'without etcd')
})
