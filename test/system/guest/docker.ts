/** Runs the image and compose.yaml under Docker, as docs/reference/install.md does. */
import type { Test } from '#tap'
import type { Guest } from './guest.js'

const PORTS: Readonly<Record<string, number>> = { n1: 7420, n2: 7430, n3: 7440 }
const MEMBERS = Object.keys(PORTS)
const ADMIN_KEY = 'a'.repeat(64)
const ACQUIRE = 'lease acquire job --holder one --ttl 1h'

const inspect = (container: string, field: string) => `docker inspect --format '{{${field}}}' ${container}`
const isHealthy = (container: string) => `${inspect(container, '.State.Health.Status')} | grep -x healthy`

export async function imageTests(t: Test, guest: Guest): Promise<void> {
  const leasehold = async (line: string) =>
    JSON.parse(
      await guest.run(`docker exec --env LEASEHOLD_CREDENTIAL=${ADMIN_KEY} leasehold leasehold ${line} --json`),
    )
  const start = async (flags = '') => {
    await guest.run(`docker run --detach --name leasehold -p 127.0.0.1:7420:7420 -v leasehold:/data ${flags} leasehold`)
    await guest.until(isHealthy('leasehold'))
  }
  const stop = () => guest.run(`docker stop leasehold >&2; ${inspect('leasehold', '.State.ExitCode')}`)

  await t.rejects(guest.run('docker run --rm leasehold'), { message: /exited with 1:.*LEASEHOLD_ACCESS_INIT_KEY/s })
  await start(`--env LEASEHOLD_ACCESS_INIT_KEY=${ADMIN_KEY}`)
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

export async function composeTests(t: Test, guest: Guest): Promise<void> {
  const container = (member: string) => `leasehold-${member}-1`
  const url = (member: string) => `https://127.0.0.1:${PORTS[member]}`
  const command = (member: string, line: string) =>
    guest.run(
      `LEASEHOLD_URL=${url(member)} LEASEHOLD_CA=secure/ca.crt LEASEHOLD_CREDENTIAL_FILE=secure/admin.key leasehold ${line}`,
    )
  const leasehold = async (member: string, line: string) => JSON.parse(await command(member, `${line} --json`))
  const untilReady = async (...members: string[]) => {
    for (const member of members) await guest.until(`curl -fsS --cacert secure/ca.crt ${url(member)}/readyz`)
  }

  // Building needs a registry. Compose builds only the images that are missing.
  await guest.run(`
    for service in keys ${MEMBERS.join(' ')}; do docker tag leasehold leasehold-$service; done
    cp /mnt/compose.yaml .
    docker compose up --detach
    docker compose cp n1:/keys/secure .`)
  await untilReady(...MEMBERS)
  for (const member of MEMBERS) await t.resolves(guest.until(isHealthy(container(member))), `${member} is healthy`)
  const { leader, clusterId, members } = await leasehold('n1', 'status')
  t.match(members, [{ id: 'n1' }, { id: 'n2' }, { id: 'n3' }], 'the cluster forms')
  const { token } = await leasehold('n1', ACQUIRE)
  await t.rejects(
    command('n2', 'lease acquire job --holder two'),
    { message: /exited with 1:.*held/s },
    'a lock excludes',
  )
  const renew = (member: string) => leasehold(member, `lease renew job --token ${token}`)

  const follower = MEMBERS.find((member) => member !== leader)!
  await guest.run(`docker compose kill ${leader}`)
  t.match(await renew(follower), { token }, 'the others serve without the leader')
  await guest.run('docker compose up --detach')
  await untilReady(leader)

  // Docker restarts a container only if it did not kill it itself.
  await guest.run(`kill -KILL $(${inspect(container(follower), '.State.Pid')})`)
  await guest.until(`${inspect(container(follower), '.RestartCount')} | grep -x 1`)
  await untilReady(follower)
  t.match(await renew(follower), { token }, 'a crashed member is restarted')

  await guest.run('docker compose stop')
  t.equal(await guest.run(inspect(MEMBERS.map(container).join(' '), '.State.ExitCode')), '0\n0\n0', 'all stop with 0')
  await guest.run('docker compose down; docker compose up --detach')
  await untilReady(...MEMBERS)
  t.match(await leasehold('n3', 'status'), { clusterId }, 'down and up keep the cluster, its CA and its admin key')
  t.match(await renew('n3'), { token }, 'and the lease')
}
