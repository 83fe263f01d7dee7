/** A Debian machine that QEMU emulates, without a network device. Scripts run in it as root, over a serial port. */
import { type ChildProcessByStdio, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable, Writable } from 'node:stream'
import { programsMissing } from '../../deploy/programs.js'
import { imageUnavailable } from '../repo/image.js'

/** In the guest's time. It only catches a hang. */
const SCRIPT_SECONDS_MAX = 300
const KERNEL_FLAGS = [
  'root=/dev/nvme0n1 rw console=ttyS0 mitigations=off systemd.hostname=guest systemd.debug_shell=ttyS1',
  // These skip busy waits, which take minutes on a clock that counts instructions.
  'nolapic_timer no_timer_check',
  // At fixed addresses, QEMU translates a program once, and not for each process.
  'norandmaps',
  // These only slow the boot. Docker loads its own AppArmor profile.
  'systemd.mask=apparmor.service systemd.mask=ldconfig.service',
].join(' ')
/** Reads a script from each line, and prints its exit code, stdout and stderr on one line. Texts are in Base64. */
const SCRIPT_LOOP = [
  'stty raw -echo; export HOME=/root; cd; echo; echo result,0,,; while read -r line; do',
  `timeout ${SCRIPT_SECONDS_MAX} bash -ec "$(base64 -d <<<$line)" </dev/null >/run/out 2>/run/err;`,
  'echo result,$?,$(base64 -w0 /run/out),$(base64 -w0 /run/err); done',
].join(' ')

/** The reason to skip tests in the guest, or false. */
export function guestUnavailable(): string | false {
  if (process.platform !== 'linux' || process.arch !== 'x64') return 'the guest needs Linux on x64'
  return imageUnavailable() ?? programsMissing('qemu-system-x86_64', 'mkfs.ext4', 'setpriv')
}

export interface GuestOptions {
  /** From `systemFolder`. The guest's writes do not change it. */
  readonly system: string
  /** A disk image, which is mounted at /mnt. */
  readonly disk: string
  /** Receives the output of the kernel and of systemd. */
  readonly consoleFile: string
}

export class Guest {
  readonly #qemu: ChildProcessByStdio<Writable, Readable, null>
  readonly #exited: Promise<unknown>
  readonly #lines: AsyncIterator<string>
  readonly #consoleFile: string

  constructor({ system, disk, consoleFile }: GuestOptions) {
    const flags = [
      ['-nodefaults', '-no-reboot', '-display', 'none', '-nic', 'none'],
      ['-accel', 'tcg', '-cpu', 'Nehalem', '-smp', '1', '-m', '3G', '-device', 'virtio-rng-pci'],
      // While the guest computes, its clock advances 1 ns per instruction. So the shipped timeouts hold on a slow host.
      ['-icount', 'shift=0,sleep=on'],
      ['-kernel', join(system, 'vmlinuz'), '-append', KERNEL_FLAGS],
      // The kernel has NVMe built in, so it needs no initrd.
      ['-drive', `file=${join(system, 'root.ext4')},format=raw,snapshot=on,if=none,id=root`],
      ['-device', 'nvme,drive=root,serial=root', '-drive', `file=${disk},format=raw,snapshot=on,if=virtio`],
      ['-serial', `file:${consoleFile}`, '-serial', 'stdio'],
    ].flat()
    // QEMU also ends if this process is killed.
    this.#qemu = spawn('setpriv', ['--pdeathsig', 'KILL', 'qemu-system-x86_64', ...flags], {
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    // Reading the result reports the exit.
    this.#qemu.stdin.on('error', () => {})
    this.#exited = once(this.#qemu, 'close')
    this.#lines = createInterface({ input: this.#qemu.stdout })[Symbol.asyncIterator]()
    this.#consoleFile = consoleFile
  }

  /** Resolves once systemd has started everything. */
  async boot(): Promise<void> {
    // Input before the shell's prompt would be lost.
    const prompt = new Promise<void>((resolve) =>
      this.#qemu.stdout.on('data', (data) => data.includes('#') && resolve()),
    )
    await Promise.race([prompt, this.#exited])
    this.#qemu.stdin.write(`${SCRIPT_LOOP}\n`)
    await this.#result('the boot')
    await this.run('systemctl start multi-user.target; mount -o ro /dev/vda /mnt')
  }

  /** Runs a script in /root with `bash -e`, and returns its stdout. Rejects if it fails. Run one at a time. */
  run(script: string): Promise<string> {
    this.#qemu.stdin.write(`${Buffer.from(script).toString('base64')}\n`)
    return this.#result(script)
  }

  /** Repeats a command until it succeeds. */
  async until(command: string): Promise<void> {
    await this.run(`until ${command}; do sleep 1; done`)
  }

  async close(): Promise<void> {
    this.#qemu.kill('SIGKILL')
    await this.#exited
  }

  async #result(what: string): Promise<string> {
    for (let line = await this.#lines.next(); !line.done; line = await this.#lines.next()) {
      const [, code, ...texts] = /^result,(\d+),(.*),(.*)$/.exec(line.value) ?? []
      if (code === undefined) continue
      const [stdout = '', stderr = ''] = texts.map((text) => Buffer.from(text, 'base64').toString().trim())
      if (code === '0') return stdout
      throw new Error(`${what.trim()}\nexited with ${code}:\n${stdout}\n${stderr}`)
    }
    throw new Error(`QEMU exited during ${what}\n${readFileSync(this.#consoleFile, 'utf8').slice(-4_000)}`)
  }
}
