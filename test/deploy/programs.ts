/** Runs the external programs that deployment tests need. */
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'

export interface Outcome {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

/** The reason to skip a test that needs these programs, or false if all are on the PATH. */
export function programsMissing(...programs: string[]): string | false {
  const folders = (process.env.PATH ?? '').split(delimiter)
  const missing = programs.filter((program) => !folders.some((folder) => existsSync(join(folder, program))))
  return missing.length === 0 ? false : `needs ${missing.join(', ')}: run scripts/install-test-tools.sh`
}

/** Runs a program to its end, with `input` as its standard input. */
export function runProgram(command: readonly string[], input = '', env: NodeJS.ProcessEnv = {}): Promise<Outcome> {
  return new Promise((resolve, reject) => {
    const child = spawn(command[0]!, command.slice(1), { env: { ...process.env, ...env } })
    const output = { stdout: '', stderr: '' }
    for (const stream of ['stdout', 'stderr'] as const)
      child[stream].setEncoding('utf8').on('data', (text: string) => {
        output[stream] += text
      })
    child.on('error', reject).on('close', (code) => resolve({ code, ...output }))
    // A program may exit without reading its input.
    child.stdin.on('error', () => {}).end(input)
  })
}

/** Resolves with a program's standard output. Rejects with its standard error if it fails. */
export async function outputOf(command: readonly string[], input = '', env: NodeJS.ProcessEnv = {}): Promise<string> {
  const { code, stdout, stderr } = await runProgram(command, input, env)
  if (code !== 0) throw new Error(`${command.join(' ')} exited with ${code}: ${stderr || stdout}`)
  return stdout
}
