/** Runs the frameworks guide's FastAPI and gunicorn recipes, and reloads, recycles and stops their workers. */
import t, { type Test } from '#tap'
import { modulesMissing, type Program } from './programs.js'
import { countOf, exitOf, Project, STEP, untilPrinted } from './recipes.js'

const ASYNC_WORK = `${STEP}
import asyncio

async def process_batch(partition, token):
    await asyncio.to_thread(step, "batch")

failures = [RuntimeError("the first round fails")]

async def schedule(token):
    if failures:
        raise failures.pop()
    emit("scheduled")
`
const WORK = `${STEP}
def process_batch(partition, token):
    step("batch")
`
const ENDLESS_ROWS = `
import time

def read_rows():
    while True:
        time.sleep(0.02)
        yield "row"
`
const WSGI = `
import background

def app(environ, start_response):
    background.leasehold.get("orders")
    start_response("200 OK", [])
    return [b"ok"]
`
const UVICORN = ['-m', 'uvicorn', 'main:app', '--port=0', '--timeout-graceful-shutdown=5']

const urlOf = (project: Project, server: Program): Promise<string> =>
  project.waitFor('it listens', () => /(?:running on|Listening at:) (http:\S+)/.exec(server.output())?.[1])

/** Waits until `count` workers, none of them in `old`, share all partitions. Returns their process ids. */
function untilOwned(project: Project, count: number, old: readonly number[] = []): Promise<number[]> {
  return project.waitFor(`${count} new workers own every partition`, async () => {
    const owners = await project.holders('orders')
    const workers = [...new Set(owners)]
    return owners.length === 4 && workers.length === count && !workers.some((pid) => old.includes(pid)) && workers
  })
}

async function checkShutdown(t: Test, project: Project, server: Program): Promise<void> {
  project.write('hold')
  await untilPrinted(server, 'batch is held', 4)
  server.child.kill('SIGTERM')
  await project.waitFor(
    'the workers have left the group',
    async () => (await project.holders('orders/workers')).length === 0,
  )
  t.equal((await project.holders('orders')).length, 4, 'running rounds keep their partitions')
  project.remove('hold')
  await exitOf(server)
  t.same([await project.holders('orders'), await project.holders('scheduler')], [[], []], 'everything is released')
  t.equal(countOf(server, 'batch ended'), countOf(server, 'batch began'), 'every round has finished')
}

const skip = modulesMissing('fastapi', 'uvicorn', 'gunicorn', 'gevent')

t.jobs = 2
t.test('FastAPI under uvicorn', { skip }, async (t) => {
  const project = await Project.create(t, { 'work.py': ASYNC_WORK })
  const server = project.python(UVICORN)
  await untilOwned(project, 1)
  await untilPrinted(server, 'scheduled')
  t.match(server.output(), /will be retried[\s\S]*the first round fails/, 'a failed round is logged')
  const response = await fetch(`${await urlOf(project, server)}/leader`)
  t.match(await response.json(), { leader: new RegExp(`:${server.child.pid}$`) }, 'handlers share the client')
  await checkShutdown(t, project, server)

  const main = ['-c', 'import main, uvicorn; main.process = lambda: None; uvicorn.run(main.app, port=0)']
  const broken = project.python(main)
  t.equal(await exitOf(broken), 'SIGTERM', 'a task that ends stops the server')
  t.match(broken.output(), /background work has ended[\s\S]*the work must/)
})

t.test('a stream releases its lock when the caller disconnects', { skip }, async (t) => {
  const project = await Project.create(t, { 'work.py': ENDLESS_ROWS })
  // The garbage collector would also close the generator, at some later time.
  const main = 'import gc, downloads, uvicorn; gc.disable(); uvicorn.run(downloads.app, port=0)'
  const server = project.python(['-c', main])
  const response = await fetch(`${await urlOf(project, server)}/export`)
  const rows = response.body!.getReader()
  await rows.read()
  t.same(await project.holders('export'), [server.child.pid])
  await rows.cancel()
  await project.waitFor('the lock is released', async () => (await project.holders('export')).length === 0)
  t.notMatch(server.output(), /Traceback/)
})

for (const flags of [
  ['--preload', '--worker-class=sync'],
  ['--worker-class=gthread'],
  ['--preload', '--worker-class=gevent'],
]) {
  t.test(`gunicorn ${flags.join(' ')}`, { skip }, async (t) => {
    const project = await Project.create(t, { 'work.py': WORK, 'wsgi.py': WSGI })
    const options = ['--bind=127.0.0.1:0', '--workers=2', '--max-requests=1', ...flags]
    const server = project.python(['-m', 'gunicorn', ...options, 'wsgi:app'])
    const first = await untilOwned(project, 2)
    server.child.kill('SIGHUP')
    const second = await untilOwned(project, 2, first)
    t.equal(await (await fetch(await urlOf(project, server))).text(), 'ok')
    await project.waitFor('max_requests replaces one worker', async () =>
      (await untilOwned(project, 2)).some((pid) => !second.includes(pid)),
    )
    await checkShutdown(t, project, server)
    t.notMatch(server.output(), /Traceback|has just crashed/)
  })
}

t.test('a reload of gunicorn without worker_exit', { skip }, async (t) => {
  const hook = 'def post_worker_init(worker):\n    import background\n    background.start()\n'
  // No stall of the machine may end the wait at exit.
  const patient = 'from leasehold._leases import process_exit\nprocess_exit.CLEANUP_TIMEOUT = 600\n'
  const project = await Project.create(t, { 'work.py': WORK, 'wsgi.py': WSGI, 'gunicorn.conf.py': patient + hook })
  const server = project.python(['-m', 'gunicorn', '--bind=127.0.0.1:0', '--workers=2', '--preload', 'wsgi:app'])
  const first = await untilOwned(project, 2)
  server.child.kill('SIGHUP')
  await untilOwned(project, 2, first)
  t.notMatch(server.output(), /Traceback|has just crashed/)
})

t.test('a reload of FastAPI in uvicorn workers of gunicorn', { skip }, async (t) => {
  const project = await Project.create(t, { 'work.py': ASYNC_WORK })
  project.remove('gunicorn.conf.py')
  const options = ['--bind=127.0.0.1:0', '--preload', '--worker-class=uvicorn.workers.UvicornWorker']
  const server = project.python(['-m', 'gunicorn', ...options, 'main:app'])
  const first = await untilOwned(project, 1)
  server.child.kill('SIGHUP')
  await untilOwned(project, 1, first)
  await checkShutdown(t, project, server)
})
