/** Parses the shipped systemd units, and runs their commands as systemd would, without the sandbox. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import type { Test } from 'tap'
import { shippedFile } from './shipped-file.js'

/** Every value of a key, in order. */
export function valuesOf(unit: string, key: string): string[] {
  const lines = unit.replaceAll('\\\n', ' ').split('\n')
  return lines.filter((line) => line.startsWith(`${key}=`)).map((line) => line.slice(key.length + 1))
}

export interface UnitCommand {
  readonly command: readonly string[]
  readonly env: Readonly<Record<string, string>>
}

/** A unit's ExecStart and environment. `variables` are those that systemd adds. */
export function unitCommand(
  name: string,
  replacements: Readonly<Record<string, string>>,
  variables: Readonly<Record<string, string>>,
): UnitCommand {
  const unit = shippedFile(`systemd/${name}`, replacements)
  const file = shippedFile(`systemd/${valuesOf(unit, 'EnvironmentFile')[0]!.split('/').at(-1)}`, replacements)
  const assignments = [...valuesOf(unit, 'Environment').map((one) => one.replaceAll('"', '')), ...file.split('\n')]
  const env = { ...variables }
  for (const [, key, value] of assignments.join('\n').matchAll(/^(\w+)=(.*)$/gm)) env[key!] = value!
  const words = valuesOf(unit, 'ExecStart')[0]!.split(/ +/)
  return { command: words.map((word) => word.replaceAll(/\$\{(\w+)\}/g, (_, key: string) => env[key] ?? '')), env }
}

/** Starts a unit's command, and kills it when the test ends. `wrapper` must keep the command's PID. */
export function startUnit(t: Test, { command, env }: UnitCommand, wrapper: readonly string[] = []) {
  const [program, ...args] = [...wrapper, ...command]
  const child = spawn(program!, args, { env, stdio: ['ignore', 'pipe', 'pipe'] })
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (data) => {
      output += data
    })
  const exited = once(child, 'close').then(([code]) => code as number | null)
  const stop = (signal: NodeJS.Signals) => {
    child.kill(signal)
    return exited
  }
  t.teardown(() => stop('SIGKILL'))
  return { output: () => output, exited, stop }
}

/** Node has no Unix datagram sockets. Receiving without ancillary data closes a barrier's descriptor, as systemd does. */
const RECEIVER = `
import socket, sys
receiver = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
receiver.bind(sys.argv[1])
print('bound', flush=True)
while True:
    print(receiver.recv(4096).decode(), flush=True)
`

/** Creates a notification socket. Resolves with the growing list of the assignments that it receives. */
export async function notificationSocket(t: Test, path: string): Promise<readonly string[]> {
  const child = spawn('python3', ['-c', RECEIVER, path], { stdio: ['ignore', 'pipe', 'inherit'] })
  t.teardown(() => void child.kill('SIGKILL'))
  const lines = createInterface({ input: child.stdout })
  await once(lines, 'line')
  const received: string[] = []
  lines.on('line', (line) => received.push(line))
  return received
}

/** Expands the unit's SystemCallFilter lines. `groups` is the output of `systemd-analyze syscall-filter`. */
export function allowedCalls(unit: string, groups: string): Set<string> {
  const members = new Map<string, string[]>()
  for (const block of groups.replaceAll(/^ *#.*\n/gm, '').split(/\n(?=@)/)) {
    const [name, ...calls] = block.trim().split(/\s+/)
    members.set(name!, calls)
  }
  const expand = (name: string): string[] => members.get(name)?.flatMap(expand) ?? [name]
  const allowed = new Set<string>()
  for (const line of valuesOf(unit, 'SystemCallFilter'))
    for (const call of line.replace('~', '').split(' ').flatMap(expand))
      if (line.startsWith('~')) allowed.delete(call)
      else allowed.add(call)
  return allowed
}
