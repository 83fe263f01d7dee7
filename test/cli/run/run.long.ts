/** Slow tests of `leasehold run`: expiring leases, frozen and killed processes, job control. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from '#tap'
import { inProcess, leasehold, MAIN, type Server, scratch, serving, startLeasehold } from '../../support/process.js'
import { alivePids, Runs, until } from '../support/runs.js'

let server: Server
t.before(async () => {
  server = await serving(t, join(scratch(t), 'data'))
})
const runs = new Runs(() => server)

async function clusterMs(): Promise<number> {
  return ((await (await fetch(`${server.url}/v1/cluster`)).json()) as { clusterMs: number }).clusterMs
}

/** Starts `run` in its own process group, as a shell with job control does. */
function asJob(name: string, flags: string[], ...cmd: string[]): { child: ChildProcess; out: () => string } {
  const args = [MAIN, 'run', name, '--url', server.url, ...flags, '--', ...cmd]
  const child = spawn(process.execPath, args, { detached: true, stdio: ['ignore', 'pipe', 'inherit'] })
  let out = ''
  child.stdout.on('data', (text) => {
    out += text
  })
  return { child, out: () => out }
}

t.test('run renews the lease while the command is alive, and forwards signals', async (t) => {
  const script = "trap 'echo got USR1; exit 5' USR1; echo ready; while :; do sleep 0.05; done"
  const ttlMs = 3_000
  const running = runs.start('long', ['--ttl', `${ttlMs}ms`], 'sh', '-c', script)
  await running.waitForOutput('ready')
  const first = await runs.lease('long')
  const seenMs = await clusterMs()
  // Use cluster time, which is what expires leases and may lag on a busy machine.
  while ((await clusterMs()) < seenMs + 3 * ttlMs) await sleep(100)
  t.equal((await runs.lease('long'))?.token, first?.token, 'the same grant, three ttls later')
  running.child.kill('SIGUSR1')
  t.match(await running.done, { code: 5, out: 'ready\ngot USR1\n' })
  t.ok(((await runs.history('long')).at(-1)?.renewals ?? 0) >= 3)
})

t.test('leftover processes are killed before the lease is released, except daemons', async (t) => {
  const script = 'sleep 600 & a=$!; timeout 600 sleep 599 & b=$!; setsid sleep 600 & echo $a $b $!; exit 0'
  const running = runs.start('rest', [], 'sh', '-c', script)
  const [, a, b, server] = await running.waitForOutput(/^(\d+) (\d+) (\d+)\n/)
  await until(async () => (await runs.lease('rest')) === null)
  t.same(alivePids(a, b), [])
  t.same(alivePids(server), [server], 'the daemon has its own session')
  process.kill(Number(server), 'SIGKILL')
  t.equal((await running.done).code, 0)
})

t.test('a command that releases the lease itself keeps running', async (t) => {
  const script = `"$@" lease release given; sleep 5; exit 7`
  const running = runs.start('given', [], 'sh', '-c', script, 'sh', process.execPath, MAIN)
  t.match(await running.done, { code: 7, err: '' })
})

/** Runs a command whose renewals fail, because the server is stopped. */
async function runWithoutRenewals(t: Test, script: string) {
  const own = await serving(t, join(scratch(t), 'data'))
  const running = startLeasehold(['run', 'x', '--ttl', '6s', '--url', own.url, '--', 'sh', '-c', script])
  await running.waitForOutput('ready')
  own.child.kill('SIGSTOP')
  const outcome = await running.done
  own.child.kill('SIGCONT')
  return { outcome }
}

t.test('if renewals fail, run sends SIGTERM first, does not kill a command that exits, and exits 76', async (t) => {
  const note = join(scratch(t), 'note')
  const script = `trap 'echo tidy > ${note}; exit 0' TERM; echo ready; while :; do sleep 0.05; done`
  const { outcome } = await runWithoutRenewals(t, script)
  t.equal(outcome.code, 76)
  t.match(outcome.err, /leasehold: x could not be renewed, \d+ ms left: sent SIGTERM to the command\n/)
  t.notMatch(outcome.err, /killed/)
  t.equal(readFileSync(note, 'utf8'), 'tidy\n')
})

t.test('a command that ignores SIGTERM is killed with its descendants before the lease expires', async (t) => {
  const note = join(scratch(t), 'note')
  const script = `trap '' TERM; (sleep 30; echo late > ${note}) & echo ready $$ $!; sleep 30; echo late > ${note}`
  const { outcome } = await runWithoutRenewals(t, script)
  t.equal(outcome.code, 76)
  t.match(
    outcome.err,
    /sent SIGTERM to the command\n(?:.*\n)*leasehold: x could not be renewed, \d+ ms left: killed the command\n$/,
  )
  const [, ...pids] = /ready (\d+) (\d+)/.exec(outcome.out) ?? []
  t.equal(pids.length, 2)
  t.same(alivePids(...pids), [])
  t.notOk(existsSync(note))
})

const COUNT = `
  let count = 0
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => { count += 1 })
  console.log('ready', process.pid)
  setTimeout(() => console.log('signals', count), 3000)`

t.test('a signal is delivered once, whether it was sent to the group or only to run', async (t) => {
  for (const [name, whole] of Object.entries({ group: true, one: false })) {
    const { child, out } = asJob(name, [], process.execPath, '-e', COUNT)
    await until(() => out().includes('ready'))
    for (const signal of ['SIGINT', 'SIGTERM'] as const) {
      process.kill(whole ? -child.pid! : child.pid!, signal)
      await sleep(500)
    }
    await once(child, 'close')
    t.match(out(), /signals 2\n/, name)
  }
})

t.test('a terminal hangup ends the command, unless run was started by nohup', async (t) => {
  const script = 'echo ready; sleep 2; echo done'
  const left = asJob('hangup', [], 'sh', '-c', script)
  await until(() => left.out().includes('ready'))
  process.kill(-left.child.pid!, 'SIGHUP')
  t.same(await once(left.child, 'close'), [null, 'SIGHUP'])

  const kept = spawn('nohup', [process.execPath, MAIN, 'run', 'nohup', '--url', server.url, '--', 'sh', '-c', script], {
    detached: true,
    stdio: ['ignore', 'pipe', 'inherit'],
    env: { ...process.env, _: '/usr/bin/nohup' },
  })
  const [first] = await once(kept.stdout!, 'data')
  t.equal(String(first), 'ready\n')
  process.kill(-kept.pid!, 'SIGHUP')
  t.same(await once(kept, 'close'), [0, null])
})

t.test('the watchdog ends the command if run is frozen or killed', async (t) => {
  const script = 'echo $$; while :; do sleep 0.1; done'
  const frozen = runs.start('frozen', ['--ttl', '3s'], 'sh', '-c', script)
  const [, one] = await frozen.waitForOutput(/^(\d+)\n/)
  frozen.child.kill('SIGSTOP')
  t.equal((await leasehold(['lease', 'acquire', 'frozen', '--wait', '1m', '--url', server.url])).code, 0)
  t.same(alivePids(one), [], 'the command is gone by the time the next holder has the lease')
  frozen.child.kill('SIGCONT')
  t.match(await frozen.done, { code: 76 })

  const killed = runs.start('killed', ['--ttl', '1h'], 'sh', '-c', script)
  const [, other] = await killed.waitForOutput(/^(\d+)\n/)
  killed.child.kill('SIGKILL')
  await until(async () => (await runs.lease('killed')) === null)
  t.same(alivePids(other), [])
})

t.test('the watchdog of a frozen run follows its own slot, not the oldest holder', async (t) => {
  const flags = ['--slots', '2', '--ttl', '1h']
  await inProcess(['lease', 'acquire', 'slots', ...flags, '--url', server.url])
  const script = 'echo $$ $LEASEHOLD_SLOT $LEASEHOLD_TOKEN; while :; do sleep 0.1; done'
  const frozen = runs.start('slots', flags, 'sh', '-c', script)
  const [, pid, slot, token] = await frozen.waitForOutput(/^(\d+) (\d+) (\d+)\n/)
  t.equal(slot, '1')
  frozen.child.kill('SIGSTOP')
  // The watchdog first reads the lease after 6 s of silence.
  await sleep(9_000)
  t.same(alivePids(pid), [pid])
  await inProcess(['lease', 'revoke', 'slots', '--token', token!, '--url', server.url])
  await until(() => alivePids(pid).length === 0)
  frozen.child.kill('SIGCONT')
  t.match(await frozen.done, { code: 76 })
})

t.test('--at-least keeps one slot, whether or not another is free', async (t) => {
  for (const [held, ttl] of ['1h', '1s', '1h'].entries()) {
    const { code } = await runs.start('kept', ['--slots', '3', '--ttl', ttl, '--at-least', '1m'], 'true').done
    const kept = (await runs.lease('kept'))?.holders.map(({ remainingMs }) => remainingMs <= 60_000)
    t.same([code, kept], [0, Array(held + 1).fill(true)])
  }
})

t.test('after Ctrl-Z the command resumes if the lease is still valid, and is killed otherwise', async (t) => {
  const folder = scratch(t)
  const run = (ttl: string, script: string) =>
    `'${process.execPath}' ${MAIN} run z --ttl ${ttl} --url ${server.url} -- sh -c '${script}'`
  const typed = `set -m
    ${run('20s', 'echo 1; sleep 1; echo 2; sleep 1; echo 3')} &
    read line; kill -TSTP %1; sleep 3; echo woken; fg; echo "code $?"
    ${run('2s', 'echo $$; while :; do sleep 0.1; done')} &
    read line; kill -TSTP %1; sleep 4; fg; echo "code $?"`
  writeFileSync(join(folder, 'typed'), typed)
  const shell = spawn('bash', [join(folder, 'typed')], { stdio: ['pipe', 'pipe', 'ignore'] })
  let out = ''
  shell.stdout.on('data', (text) => {
    out += text
  })
  await until(() => out.includes('1\n'))
  shell.stdin.write('\n')
  await until(() => /code \d+\n[\s\S]*^\d+\n/m.test(out))
  shell.stdin.write('\n')
  await once(shell, 'close')
  t.match(out, /1\n(2\n)?woken\n[\s\S]*3\ncode 0\n/)
  t.match(out, /code 76\n$/)
})

t.test('inherited files and service manager sockets are passed to the command', async (t) => {
  const folder = scratch(t)
  const run = `'${process.execPath}' ${MAIN} run files --url ${server.url} --`
  const script = `cd ${folder}; echo three > in
    ${run} sh -c 'cat <&3; echo nine >&9' 3<in 9>out; cat out
    ${run} cat <(echo substituted)
    export LISTEN_FDS=1; LISTEN_PID=$$ exec ${run} sh -c '[ "$LISTEN_PID" = $$ ] && cat <&3' 3<in`
  t.equal(execFileSync('bash', ['-c', script], { encoding: 'utf8' }), 'three\nnine\nsubstituted\nthree\n')
})
