package leasehold

import (
	"cmp"
	"slices"
	"sync"
	"unicode/utf16"
)

// Every client must compute the same shard, so each step here is exact. The README of the protocol's test vectors
// specifies them.

const knots = 4096

// Worker is a member of a tenant's shard.
type Worker struct {
	// ID is the ID with which it joined, and Zone is its failure domain.
	ID, Zone string
	// State is "up", "down" or "cordoned". A worker that is down may only be cut off from the cluster.
	State string
	// Meta is what the worker published when it joined, such as its address.
	Meta string
}

// Shard is a tenant's subset of a pool.
type Shard struct {
	// Workers has first those that are up, then down, then cordoned.
	Workers []Worker
	// Short is true if it has fewer workers than its size, and Uneven if their numbers per zone differ by more than one.
	Short, Uneven bool
}

// poolMap is one state of a pool, as a member sends it. It does not change after index.
type poolMap struct {
	Name      string      `json:"name"`
	ClusterID string      `json:"clusterId"`
	Epoch     int64       `json:"epoch"`
	Version   int64       `json:"version"`
	ClusterMs int64       `json:"clusterMs"`
	Workers   []mapWorker `json:"workers"`
	Sizes     []struct {
		Tenant string `json:"tenant"`
		Size   int    `json:"size"`
	} `json:"sizes"`
	Policy struct {
		Class           string `json:"class"`
		ShardSize       int    `json:"shardSize"`
		ReplacementsMax int    `json:"replacementsMax"`
	} `json:"policy"`

	zones []mapZone
	sizes map[string]int
	// serving counts the workers that are not tombstones.
	serving int
}

type mapWorker struct {
	ID       string `json:"id"`
	Zone     string `json:"zone"`
	Weight   int    `json:"weight"`
	State    string `json:"state"`
	Meta     string `json:"meta"`
	Cordoned bool   `json:"cordoned"`
	hash     textHash
}

type mapZone struct {
	name    string
	hash    textHash
	workers []*mapWorker
}

func (m *poolMap) isFromMember() bool {
	return m.Epoch > 0 && m.Policy.ShardSize > 0 && m.Policy.ReplacementsMax >= 0
}

func (m *poolMap) index() {
	byZone := map[string][]*mapWorker{}
	for at := range m.Workers {
		w := &m.Workers[at]
		w.hash, byZone[w.Zone] = hashOf(w.ID), append(byZone[w.Zone], w)
		if w.State != "forgotten" {
			m.serving++
		}
	}
	for name, workers := range byZone {
		m.zones = append(m.zones, mapZone{name, hashOf(name), workers})
	}
	slices.SortFunc(m.zones, func(a, b mapZone) int { return cmp.Compare(a.name, b.name) })
	m.sizes = map[string]int{}
	for _, stored := range m.Sizes {
		m.sizes[stored.Tenant] = max(stored.Size, 0)
	}
}

func (m *poolMap) shardOf(tenant, layer string, size int) Shard {
	size = cmp.Or(size, m.sizes[tenant], m.Policy.ShardSize)
	reach := size + m.Policy.ReplacementsMax
	var dealt []Worker
	for _, w := range m.deal(hashOf(tenant).xor(hashOf(layer)), reach) {
		if w.State != "forgotten" {
			dealt = append(dealt, Worker{w.ID, w.Zone, w.State, w.Meta})
			if w.Cordoned {
				dealt[len(dealt)-1].State = "cordoned"
			}
		}
	}
	members, spares := dealt[:min(size, len(dealt))], dealt[min(size, len(dealt)):]
	shard := Shard{Workers: members, Short: len(members) < size, Uneven: m.isUneven(members)}
	isUp := func(w Worker) bool { return w.State == "up" }
	if 2*reach <= m.serving && !slices.ContainsFunc(members, isUp) && slices.ContainsFunc(spares, isUp) {
		shard.Workers = slices.DeleteFunc(spares, func(w Worker) bool { return !isUp(w) })
	}
	slices.SortStableFunc(shard.Workers, func(a, b Worker) int { return cmp.Compare(rankOf(a), rankOf(b)) })
	return shard
}

func rankOf(w Worker) int { return slices.Index([]string{"up", "down", "cordoned"}, w.State) }

func (m *poolMap) isUneven(members []Worker) bool {
	least, most := len(members), 0
	for _, zone := range m.zones {
		count := 0
		for _, w := range members {
			if w.Zone == zone.name {
				count++
			}
		}
		least, most = min(least, count), max(most, count)
	}
	return most-least > 1
}

// deal takes the best remaining worker of each zone in turn.
func (m *poolMap) deal(tenant textHash, count int) []*mapWorker {
	var hands [][]*mapWorker
	for _, zone := range lowest(m.zones, count, func(z mapZone) float64 { return score(tenant.xor(z.hash)) }) {
		hands = append(hands, lowest(zone.workers, count, func(w *mapWorker) float64 { return score(tenant.xor(w.hash)) / float64(w.Weight) }))
	}
	dealt := make([]*mapWorker, 0, count)
	for turn := range count {
		for _, hand := range hands {
			if turn < len(hand) && len(dealt) < count {
				dealt = append(dealt, hand[turn])
			}
		}
	}
	return dealt
}

// lowest returns up to count items in the order of their scores. Ties keep the items' order.
func lowest[T any](items []T, count int, scoreOf func(T) float64) []T {
	best, scores := make([]T, 0, count+1), make([]float64, 0, count+1)
	for _, item := range items {
		s, at := scoreOf(item), len(scores)
		for at > 0 && s < scores[at-1] {
			at--
		}
		if at < count {
			best, scores = slices.Insert(best, at, item), slices.Insert(scores, at, s)
			best, scores = best[:min(len(best), count)], scores[:min(len(scores), count)]
		}
	}
	return best
}

type textHash struct{ a, b uint32 }

func (h textHash) xor(other textHash) textHash { return textHash{h.a ^ other.a, h.b ^ other.b} }

// hashOf hashes the UTF-16 code units of text.
func hashOf(text string) textHash {
	units := utf16.Encode([]rune(text))
	a, b := uint32(0x811c9dc5), uint32(0x2545f491)
	for _, unit := range units {
		a = (a ^ uint32(unit)) * 0x01000193
		b = (b^uint32(unit))*0x5bd1e995 + a>>15
	}
	return textHash{mix(a ^ uint32(len(units))), mix(b ^ a)}
}

// mix is the finalizer of MurmurHash3.
func mix(h uint32) uint32 {
	h = (h ^ h>>16) * 0x85ebca6b
	h = (h ^ h>>13) * 0xc2b2ae35
	return h ^ h>>16
}

func score(h textHash) float64 {
	a := mix(h.a)
	high := mix(h.b + a)
	low := a*0x9e3779b1 ^ high
	table, i := logTable(), high>>20
	fraction := float64(uint64(high&0xfffff)<<20|uint64(low>>12)) / (1 << 40)
	// The conversion rounds the product. Without it, Go may fuse it with the addition, as it does on arm64.
	return table[i] + float64(fraction*(table[i+1]-table[i]))
}

var logTable = sync.OnceValue(func() *[knots + 1]float64 {
	table := &[knots + 1]float64{knots: 14}
	for i := range knots {
		table[i] = 12 - log2(float64(knots-i))
	}
	return table
})

// log2 squares repeatedly, because math.Log2 depends on the platform.
func log2(x float64) (result float64) {
	for ; x >= 2; x /= 2 {
		result++
	}
	for bit := 0.5; bit >= 1.0/(1<<43); bit /= 2 {
		if x *= x; x >= 2 {
			x /= 2
			result += bit
		}
	}
	return result
}
