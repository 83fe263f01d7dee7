/** Sets up the shipped units as docs/run/one-server.md does, on one host, and checks them under systemd. */
import type { Test } from '#tap'
import type { Guest } from './guest.js'

const SETTINGS = '/etc/leasehold/leasehold.env'
const AS_ADMIN = 'LEASEHOLD_URL=https://n1.example.com:7420 LEASEHOLD_CA=ca.crt LEASEHOLD_CREDENTIAL_FILE=admin.key'
const SET_UP = `
  echo 127.0.0.1 n1.example.com >> /etc/hosts
  (
    umask 077
    newkey='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    openssl req -x509 $newkey -days 3650 -subj /CN=leasehold -keyout ca.key -out ca.crt \\
      -addext keyUsage=critical,keyCertSign,cRLSign
    openssl rand -hex 32 > admin.key
    mkdir /etc/leasehold && cp ca.crt admin.key /etc/leasehold
    openssl req -x509 $newkey -days 365 -subj /CN=n1 -CA ca.crt -CAkey ca.key \\
      -keyout /etc/leasehold/member.key -out /etc/leasehold/member.crt -addext basicConstraints=CA:FALSE \\
      -addext subjectAltName=DNS:n1.example.com,DNS:leasehold.example.com
  )
  cd /opt/leasehold/deploy/systemd
  cp leasehold.env /etc/leasehold
  useradd --system leasehold
  chown -R :leasehold /etc/leasehold && chmod -R g+rX /etc/leasehold
  cp -n *.service *.timer /etc/systemd/system
  systemctl enable --now --no-block leasehold`

export async function systemdTests(t: Test, guest: Guest): Promise<void> {
  const leasehold = async (line: string) => JSON.parse(await guest.run(`${AS_ADMIN} leasehold ${line} --json`))
  const show = async (unit = 'leasehold'): Promise<Record<string, string>> => {
    const lines = await guest.run(`systemctl show ${unit}`)
    return Object.fromEntries(lines.split('\n').map((line) => line.split(/=(.*)/, 2)))
  }
  const untilShown = (text: string, unit = 'leasehold') => guest.until(`systemctl show ${unit} | grep '${text}'`)
  /** In one script, and without retries, so that the server has no time to become ready afterward. */
  const runAndProbe = (command: string) =>
    guest.run(`${command}; curl -fsS --cacert ca.crt https://n1.example.com:7420/readyz`)
  await guest.run(SET_UP)

  await t.test('a member without its peers keeps starting, and shows why', async (t) => {
    await untilShown('^StatusText=not ready: .*waiting for the other members')
    t.match(await show(), { ActiveState: 'activating', UnitFileState: 'enabled', NRestarts: '0' })
    await guest.run('systemctl stop leasehold')
    t.match(await show(), { ActiveState: 'inactive', Result: 'success' })
  })

  await t.test('start returns once the server is ready, as its user and in its sandbox', async (t) => {
    await guest.run(`sed -i '/^LEASEHOLD_CLUSTER=/d; /^LEASEHOLD_PEER_/d' ${SETTINGS}; rm -r /var/lib/leasehold`)
    await runAndProbe('systemctl start leasehold')
    const { MainPID: pid } = await show()
    t.equal(await guest.run(`stat -c %U /proc/${pid}; stat -c '%U %a' /var/lib/leasehold`), 'leasehold\nleasehold 700')
    const status = await guest.run(`cat /proc/${pid}/status`)
    for (const line of [/^CapBnd:\t0+$/m, /^NoNewPrivs:\t1$/m, /^Seccomp:\t2$/m]) t.match(status, line)
    t.match(await guest.run(`findmnt --task ${pid} -no OPTIONS /`), /^ro,/, 'the root file system is read-only')
  })

  await t.test('a lease survives a restart and a SIGKILL', async (t) => {
    const { token } = await leasehold('lease acquire job --holder one --ttl 1h')
    await guest.run(`sed -i 's/BOOTSTRAP=auto/BOOTSTRAP=never/' ${SETTINGS}; rm /etc/leasehold/admin.key`)
    await runAndProbe('systemctl restart leasehold')
    t.match(await leasehold('lease get job'), { holder: 'one', token })

    await guest.run('systemctl kill --signal KILL leasehold')
    await untilShown('^NRestarts=1')
    await untilShown('^ActiveState=active')
    t.match(await leasehold(`lease renew job --token ${token}`), { token })
  })

  await t.test('the timer writes a backup that verifies', async (t) => {
    await guest.run(`
      export ${AS_ADMIN}
      leasehold access role set backup --allow cluster:operate
      leasehold access key create backup --role backup --out backup.key
      cp backup.key /etc/leasehold
      printf '%s\\n' [Timer] RandomizedDelaySec=0 | systemctl edit --stdin leasehold-backup.timer
      systemctl enable --now leasehold-backup.timer
      date --set '+7 hours'`)
    await untilShown('^ExecMainCode=[1-9]', 'leasehold-backup')
    t.match(await show('leasehold-backup'), { ExecMainStatus: '0', Result: 'success' })
    await t.resolves(guest.run('leasehold backup /var/lib/leasehold-backup --verify'))
  })

  await t.test('a stop is clean', async (t) => {
    // systemd unloads a stopped unit and forgets its exit status, unless another unit refers to it.
    t.match(await show(), { ActiveState: 'active', WantedBy: 'multi-user.target' })
    await guest.run('systemctl stop leasehold')
    t.match(await show(), { ActiveState: 'inactive', Result: 'success', ExecMainCode: '1', ExecMainStatus: '0' })
    t.notMatch(await guest.run('journalctl --unit leasehold'), /cannot notify systemd|"level":"error"/)
  })

  await t.test('invalid settings fail the start, which is not retried', async (t) => {
    await guest.run(`echo LEASEHOLD_LISTEN=nonsense >> ${SETTINGS}`)
    await t.rejects(guest.run('systemctl start leasehold'), { message: /Job for leasehold.service failed/ })
    // A unit that waits for its restart is "activating".
    t.match(await show(), { ActiveState: 'failed', ExecMainStatus: '2' })
    await t.resolves(guest.until('journalctl --unit leasehold | grep nonsense'), 'the journal has the reason')
  })
}
