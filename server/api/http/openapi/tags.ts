/** The tags that group operations. A route has the first tag whose pattern matches its path. */
export const TAGS = [
  { name: 'history', paths: /^\/v1\/(.*history|watch)$/, description: 'The record of every change, and its stream' },
  { name: 'leases', paths: /^\/v1\/leases\b/, description: 'Locks and semaphores with a TTL and a fencing token' },
  { name: 'jobs', paths: /^\/v1\/jobs\b/, description: 'The outcomes of jobs, leaders and partition groups' },
  { name: 'quotas', paths: /^\/v1\/quotas\b/, description: 'Rate limits, shared or per key' },
  { name: 'pools', paths: /^\/v1\/pools\b/, description: 'Workers and the shuffle shards of tenants' },
  { name: 'cluster', paths: /^\/v1\/cluster\b/, description: 'Status, membership and backups' },
  { name: 'access', paths: /^\/v1\/access\b/, description: 'API keys and roles' },
  { name: 'monitoring', paths: /^\/(healthz|readyz|metrics)$/, description: 'Probes and metrics' },
] as const

export const tagOf = (url: string): string | undefined => TAGS.find(({ paths }) => paths.test(url))?.name
