/** The watchdog's deadline in real time. Its margin is 5% of the TTL, so this needs an idle machine. */
import t from '#tap'
import { inProcess, scratch, serving } from '../../../support/process.js'
import { alivePids, Runs } from '../support/runs.js'

t.test('the command of a frozen run is gone by the time the next holder has the lease', async (t) => {
  const server = await serving(t, scratch(t))
  const frozen = new Runs(() => server).start('frozen', ['--ttl', '5s'], 'sh', '-c', 'echo $$; exec sleep 600')
  const [, pid] = await frozen.waitForOutput(/^(\d+)\n/)
  frozen.child.kill('SIGSTOP')
  t.equal((await inProcess(['lease', 'acquire', 'frozen', '--wait', '1m', '--url', server.url])).code, 0)
  t.same(alivePids(pid), [])
  frozen.child.kill('SIGCONT')
  t.match(await frozen.done, { code: 76 })
})
