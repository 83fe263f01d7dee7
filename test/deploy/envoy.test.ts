/** Keeps the guide's recipes, envoy.yaml and istio.yaml consistent. The soak runs them. */
import { parse } from 'yaml'
import t from '#tap'
import { type Fields, istioPatches, managerOf, recipes, SHIPPED } from './envoy.js'

const FILTER = 'envoy.filters.http.ratelimit'
const RECIPES = recipes()
const config = parse(SHIPPED)
const { route_config: routing, http_filters: filters } = managerOf(config)
const limitsOf = (place: Fields): Fields[] => place.typed_per_filter_config[FILTER].rate_limits

t.test("the shipped routes have the guide's recipes, and no other limits", async (t) => {
  const [{ routes, ...host }] = routing.virtual_hosts
  const proxied: Fields[] = routes.filter(({ route }: Fields) => route !== undefined)
  const order = ['By API key', 'A plan from a JWT claim', 'LLM tokens', 'By address']
  t.same(Object.keys(RECIPES).sort(), order.toSorted())
  t.same(
    proxied.map(({ match: _match, route: _route, ...fields }) => fields),
    order.map((name) => RECIPES[name]),
  )
  t.notMatch(JSON.stringify([host, proxied.map(({ route }) => route)]), /rate_limits/)
  t.same(istioPatches('VIRTUAL_HOST'), [RECIPES['By address']])
})

for (const [name, recipe] of Object.entries(RECIPES))
  t.test(`${name}: the recipe needs nothing that either file lacks`, async (t) => {
    t.same(limitsOf(recipe)[0], limitsOf(RECIPES['By address'])[0], 'it keeps the limit that it overrides')
    for (const available of [filters, istioPatches('HTTP_FILTER')]) {
      const isMissing = (filter: string) => !available.some((one: Fields) => one.name === filter)
      t.same(Object.keys(recipe.typed_per_filter_config).filter(isMissing), [])
    }
    t.notMatch(JSON.stringify(recipe), /"config":\{\}/, 'Istio cannot parse an Any without a type')
  })

t.test('claims are stored and read where Istio stores them', async (t) => {
  const actions: Fields[] = Object.values(RECIPES).flatMap((recipe) =>
    limitsOf(recipe).flatMap(({ actions }) => actions),
  )
  const read = actions
    .flatMap(({ metadata }) => metadata?.metadata_key ?? [])
    .map(({ key, path }) => `${key} ${path[0].key}`)
  const stored = `${filters[0].name} ${filters[0].typed_config.providers.login.payload_in_metadata}`
  t.same([...new Set([...read, stored])], ['envoy.filters.http.jwt_authn payload'])
})

t.test("Istio's filters and cluster have the same settings", async (t) => {
  const unwrapped = istioPatches('HTTP_FILTER').map(({ is_optional: isOptional, typed_config: typed, ...filter }) => ({
    ...filter,
    typed_config: isOptional ? { '@type': typed.type_url, ...typed.value } : typed,
  }))
  t.same(unwrapped, filters.slice(1, -1))
  const settingsOf = ({ type: _type, load_assignment: _addresses, ...settings }: Fields) => settings
  t.same(istioPatches('CLUSTER').map(settingsOf), [settingsOf(config.static_resources.clusters[1])])
})
