/** Wrappers derive their types from the client's functions. The compiler checks this file. */
import { type Client, createClient, createLeaseClient } from '@leasehold/client'
import t from '#tap'

type Options = Omit<Parameters<typeof createClient>[0], 'name'>
interface LeaseOptions extends Pick<Parameters<typeof createLeaseClient>[0], 'endpoints'> {}

t.test('the options of both factories have required endpoints, and may still be omitted', async (t) => {
  const connect = (options: Options & LeaseOptions) => [options.endpoints.join(), createClient({ ...options })] as const
  const [url, client] = connect({ endpoints: ['http://leasehold.invalid'] })
  const traced: typeof createClient = (...args: Parameters<typeof createClient>) => createClient(...args)
  const factory: () => Client = traced
  const clients = [client, factory(), createClient({ name: 'a' }), createLeaseClient(), createLeaseClient(undefined)]
  await Promise.all(clients.map((one) => one.close()))
  t.same([url, clients.every(({ closed }) => closed)], ['http://leasehold.invalid', true])
})
