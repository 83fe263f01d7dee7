// Waits until a member is ready, then creates the ConfigMap that gives every member --bootstrap never.
// The chart's membership ConfigMap owns it, so that Kubernetes deletes it with the release.
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

const RETRY_MS = 1_000
const REQUEST_MS_MAX = 10_000
const { API_URL, TOKEN_FILE, NAMESPACE, NAME } = process.env
const configMaps = `/api/v1/namespaces/${NAMESPACE}/configmaps`

async function request(method, path, body) {
  const response = await fetch(API_URL + path, {
    method,
    headers: {
      authorization: `Bearer ${readFileSync(TOKEN_FILE, 'utf8').trim()}`,
      'content-type': 'application/apply-patch+yaml',
    },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(REQUEST_MS_MAX),
  })
  if (!response.ok) throw new Error(`${method} ${path} returned ${response.status}: ${await response.text()}`)
  return response.json()
}

/** Returns what it is waiting for, or null once it is done. */
async function record() {
  const { status } = await request('GET', `/apis/apps/v1/namespaces/${NAMESPACE}/statefulsets/${NAME}`)
  if (!status.readyReplicas) return 'waiting for a ready member'
  const { name: owner, uid } = (await request('GET', `${configMaps}/${NAME}-membership`)).metadata
  const name = `${NAME}-bootstrapped`
  // Unlike a POST, a server-side apply can be authorized for one name.
  await request('PATCH', `${configMaps}/${name}?fieldManager=leasehold&force=true`, {
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { name, ownerReferences: [{ apiVersion: 'v1', kind: 'ConfigMap', name: owner, uid }] },
    data: { LEASEHOLD_BOOTSTRAP: 'never' },
  })
  return null
}

const describe = (error) =>
  `cannot use the Kubernetes API (${(error.cause ?? error).message}): allow it, or set bootstrap to never once the cluster runs`

for (let shown = null; ; await sleep(RETRY_MS)) {
  const waitingFor = await record().catch(describe)
  if (waitingFor === null) break
  if (waitingFor !== shown) console.log(waitingFor)
  shown = waitingFor
}
console.log('the cluster exists: members now start with --bootstrap never')
