/** Runs the image under Docker, as docs/operations/install.md does. */
import type { Test } from '#tap'
import type { Guest } from './guest.js'

const ACQUIRE = 'lease acquire job --holder one --ttl 1h'

const inspect = (container: string, field: string) => `docker inspect --format '{{${field}}}' ${container}`
const isHealthy = (container: string) => `${inspect(container, '.State.Health.Status')} | grep -x healthy`

export async function imageTests(t: Test, guest: Guest): Promise<void> {
  const leasehold = async (line: string) =>
    JSON.parse(await guest.run(`docker exec leasehold leasehold ${line} --json`))
  const start = async () => {
    await guest.run('docker run --detach --name leasehold -p 127.0.0.1:7420:7420 -v leasehold:/data leasehold')
    await guest.until(isHealthy('leasehold'))
  }
  const stop = () => guest.run(`docker stop leasehold >&2; ${inspect('leasehold', '.State.ExitCode')}`)

  await start()
  await t.resolves(guest.until('curl -fsS http://127.0.0.1:7420/readyz'), 'it serves on the published port')
  t.equal(await guest.run(`stat -c %u:%g /proc/$(${inspect('leasehold', '.State.Pid')})`), '1000:1000', 'as its user')
  t.match(await leasehold('status'), { leader: 'n1' })
  const { token } = await leasehold(ACQUIRE)
  t.equal(await stop(), '0', 'docker stop ends it with 0')

  await guest.run('docker rm leasehold')
  await start()
  t.match(await leasehold('lease get job'), { holder: 'one', token }, 'a new container has the lease from the volume')
  t.equal(await stop(), '0')
}
