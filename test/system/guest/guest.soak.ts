/** Runs the shipped units under systemd, and the image and compose.yaml under Docker, in one boot of a Debian guest. */
import { join } from 'node:path'
import { nodeLicense } from '#packaging/release/prerequisites.mjs'
import t, { type Test } from '#tap'
import { scratch } from '../../support/process.js'
import { composeTests, imageTests } from './docker.js'
import { Guest, guestUnavailable } from './guest.js'
import { ARCHIVE, shippedDisk } from './shipped-files.js'
import { systemFolder } from './system.js'
import { systemdTests } from './systemd.js'

const skip =
  guestUnavailable() || (nodeLicense() === undefined && 'the server archive needs a Node.js with its LICENSE file')
const timeout = 90 * 60_000

t.test('in a Debian guest', { skip, timeout }, async (t) => {
  const progress = (step: string) => t.comment(step)
  const [system, disk] = [await systemFolder(progress), await shippedDisk(progress)]
  const guest = new Guest({ system, disk, consoleFile: join(scratch(t), 'console.log') })
  t.teardown(() => guest.close())
  progress('booting')
  await guest.boot()
  progress(await guest.run('systemctl --version | head -1; docker --version; docker compose version'))
  await guest.run(`
    tar -xzf /mnt/${ARCHIVE}.tar.gz -C /opt
    ln -sfn /opt/${ARCHIVE} /opt/leasehold
    ln -sf /opt/leasehold/bin/leasehold /usr/local/bin/leasehold
    leasehold --version`)

  /** Prints the logs if the tests fail, and then frees port 7420 for the next ones. */
  async function part(name: string, tests: (t: Test, guest: Guest) => Promise<void>, logs: string, end: string) {
    await t.test(name, { timeout }, (t) => tests(t, guest))
    if (!t.passing()) progress(await guest.run(`${logs} 2>&1 | tail -n 200`))
    await guest.run(end)
  }
  await part('the systemd units', systemdTests, "journalctl --unit 'leasehold*'", 'systemctl stop leasehold')
  await guest.run('docker load --input /mnt/image.tar')
  await part('the image', imageTests, 'docker logs leasehold', 'docker rm --force leasehold')
  await part('compose.yaml', composeTests, 'docker compose logs --tail 50', 'docker compose down')
})
