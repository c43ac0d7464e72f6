package quota

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// announcementAge is how long the demand of a silent node counts.
	announcementAge = 2 * time.Second
	// A node announces only demands of at least minDemand times their limit, and only the maxDemands largest of those.
	// A fleet of quiet devices with a default rate thus causes no traffic between nodes.
	maxDemands = 8192
	minDemand  = 0.02
)

// rateQuotas holds the quota name of each unit.
var rateQuotas = [units]string{kernel.QuotaMessageRate, kernel.QuotaByteRate}

// rateKey identifies a rate.
type rateKey struct {
	Subject
	unit int
}

// rates holds a node's buckets and the demand of the other nodes. It is safe for concurrent use.
type rates struct {
	used  chan struct{} // signaled when a bucket is added
	nodes atomic.Int32  // processes with a lease

	mu      sync.Mutex
	buckets map[rateKey]*bucket
	peers   map[uint32]announcement // by process
}

// announcement is the immutable demand of another node.
type announcement struct {
	at      time.Time
	demands map[rateKey]float64
}

func newRates() *rates {
	return &rates{used: make(chan struct{}, 1), buckets: make(map[rateKey]*bucket), peers: make(map[uint32]announcement)}
}

// bucket returns the bucket of a rate, and sets its limit.
func (r *rates) bucket(key rateKey, limit int64, now time.Time) *bucket {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := r.buckets[key]
	if b == nil {
		b = newBucket(float64(limit), r.competitionFor(key, now), now)
		r.buckets[key] = b
		wakeup.Signal(r.used)
	}
	b.setLimit(float64(limit), now)
	return b
}

// competitionFor returns what is known about the other nodes. The caller holds mu.
func (r *rates) competitionFor(key rateKey, now time.Time) competition {
	others := competition{nodes: max(int(r.nodes.Load()), 1)}
	for _, a := range r.peers {
		if demand, ok := a.demands[key]; ok && now.Sub(a.at) < announcementAge {
			others.demands = append(others.demands, demand)
		}
	}
	return others
}

// receive stores the demand of another node.
func (r *rates) receive(m *quotapb.Announcement, now time.Time) {
	a := announcement{at: now, demands: make(map[rateKey]float64, len(m.Demands))}
	for _, d := range m.Demands {
		a.demands[rateKey{subjectOf(d.Subject), int(d.Unit)}] = d.Rate
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.peers, func(_ uint32, old announcement) bool { return now.Sub(old.at) >= announcementAge })
	r.peers[m.Process] = a
}

// share ends an interval for all buckets and drops the idle ones. It returns the demands to
// announce, and whether any bucket is left. Calls must not overlap.
func (r *rates) share(now time.Time) (demands []*quotapb.Demand, active bool) {
	type wanted struct {
		key        rateKey
		rate, part float64
	}
	var list []wanted

	r.mu.Lock()
	keys := slices.Collect(maps.Keys(r.buckets))
	r.mu.Unlock()

	for _, key := range keys {
		r.mu.Lock() // for each bucket, so that a publisher does not wait for all of them
		rate, part, retired := r.buckets[key].share(r.competitionFor(key, now), now)
		if retired {
			delete(r.buckets, key)
		}
		r.mu.Unlock()
		active = active || !retired
		if !retired && part >= minDemand {
			list = append(list, wanted{key, rate, part})
		}
	}

	slices.SortFunc(list, func(a, b wanted) int { return cmp.Compare(b.part, a.part) })
	for _, w := range list[:min(len(list), maxDemands)] {
		demands = append(demands, &quotapb.Demand{Subject: w.key.proto(), Unit: quotapb.Demand_Unit(w.key.unit), Rate: w.rate})
	}
	return demands, active
}

// usage returns the recent rate of a subject on this node. It is 0 unless the rate is limited.
func (r *rates) usage(key rateKey) float64 {
	r.mu.Lock()
	b := r.buckets[key]
	r.mu.Unlock()
	if b == nil {
		return 0
	}
	return b.usage()
}
