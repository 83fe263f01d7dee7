/**
 * Pastes steps of "Move etcd" into a shell, with stand-ins for the tools of each etcd release. The tests of the
 * manual run the whole recipe with real tools, but only those of one release.
 */
import { spawnSync } from 'node:child_process'
import t from '#tap'
import { stepsUnder } from '../../../../docs/tour/rehearsal.js'

/** No real program is found, and no signal is sent. */
const SHELL = 'PATH=/dev/null; rm() { :; }; mktemp() { :; }; stop() { echo stopped; }'
const ETCD = 'etcd() { :; }'
const ETCDUTL = 'etcdutl() { :; }'
const OLD_ETCDCTL = 'etcdctl() { :; }'
const NEW_ETCDCTL = 'etcdctl() { [ "$2" != restore ]; }'

t.test('"Move etcd" stops the members only if its tools can restore a snapshot', async (t) => {
  const { text } = stepsUnder('docs/appendix/etcd-setup.md', 'Move etcd')[0]!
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

t.test('"Move etcd" deletes the old prefix only if the new etcd has its whole log', async (t) => {
  const steps = stepsUnder('docs/appendix/etcd-setup.md', 'Move etcd').slice(2, 4)
  const etcdctl = 'etcdctl() { case $1 in get) echo $ETCDCTL_ENDPOINTS;; del) echo deleted;; esac; }'
  const paste = (ends: string) => {
    const script = [SHELL, etcdctl, ends, ...steps.map(({ text }) => text)].join('\n')
    return spawnSync('bash', ['-c', script], { encoding: 'utf8' }).stdout
  }
  t.equal(paste('OLD=28 NEW=28'), 'the logs match\ndeleted\n')
  for (const ends of ['OLD=28 NEW=27', 'OLD= NEW=', 'OLD=28 NEW=27 same=yes'])
    t.equal(paste(ends), 'the logs differ: do not continue\n', ends)
})
