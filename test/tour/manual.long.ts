import { walkAll } from './walk.js'

walkAll([
  ['docs/http.md', '## By example'],
  ['docs/client.md', '## By example'],
  ['docs/limits.md', '# Limits'],
  ['docs/shuffle-sharding.md', '# Shuffle sharding'],
  ['docs/security.md', '## By example'],
])
