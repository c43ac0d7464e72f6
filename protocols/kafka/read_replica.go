package kafka

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
)

// A consumer that names its rack reads from a replica in that rack (KIP-392). The leader answers its fetch with the
// replica's ID in place of records, and the consumer then fetches there.
//
// A replica applies only committed entries, so whatever it returns is correct, however old its view of the cluster is.
// The risk is that a consumer gets stuck at a replica that cannot serve it. These rules prevent that:
//
//   - A follower never reports an error of its own log, such as OFFSET_OUT_OF_RANGE. It sends the consumer back to the
//     leader, and does the same if it lags, has lost the leader or is being moved.
//   - Only the leader sends a consumer to a follower. If the consumer returns although the follower seems
//     well, the leader serves it for redirectPause.
//   - Clients differ in what makes them leave a follower. The response therefore has both NOT_LEADER_OR_FOLLOWER,
//     for Java's, and another preferred replica, for librdkafka and franz-go.
//   - A follower that has died cannot answer, and franz-go keeps trying until the leader epoch changes. The leader names
//     only a follower whose process runs in the consumer's epoch, and the end of a process begins a new epoch.
//     See deadFollowerNotice for a client without epochs.
const (
	redirectPause = 30 * time.Second
	// sendBackDelay is the longest wait of a fetch that sends its consumer back to the leader. The wait prevents a busy
	// loop: clients follow without a pause, and during an election no node can serve them.
	sendBackDelay = 100 * time.Millisecond
	// maxFollowerWait caps max_wait at a follower, which checks its state only when it reads.
	maxFollowerWait = 5 * time.Second
	// rackViewTTL is how long a connection reuses its view of the cluster.
	rackViewTTL = 100 * time.Millisecond

	// noReplica is the preferred replica of a partition that the consumer should go on reading here.
	noReplica = -1
)

// readRoute says where a consumer reads a partition.
type readRoute struct {
	follower bool  // this node is not the leader
	serve    bool  // the consumer reads here
	other    int32 // the broker to go to otherwise, or if the follower fails; may be noReplica
}

// readRouter chooses the replicas for the consumer on one connection. It belongs to the reader goroutine.
type readRouter struct {
	view       *clusterView
	viewedAt   time.Time
	serves     map[uint32]bool // results of Config.FollowerServes, cached together with view
	redirected map[redirectKey]time.Time
	sweptAt    time.Time
}

// redirectKey identifies a partition in one data group and leader epoch.
type redirectKey struct {
	topic kernel.TopicID
	index int32
	group uint32
	epoch int32
}

// refresh renews the view if it is old, and forgets old redirects.
func (r *readRouter) refresh(c *conn, now time.Time) {
	if now.Sub(r.viewedAt) > rackViewTTL {
		r.view = c.clusterView()
		r.serves = map[uint32]bool{}
		r.viewedAt = now
	}

	if now.Sub(r.sweptAt) > redirectPause {
		maps.DeleteFunc(r.redirected, func(_ redirectKey, at time.Time) bool { return now.Sub(at) > redirectPause })
		r.sweptAt = now
	}
}

// follows reports whether another node leads a partition. refresh must be called before follows and route.
func (r *readRouter) follows(t *kernel.Topic, index int32) bool {
	return r.view.partition(t, index).leader != r.view.cfg.NodeID
}

// route returns the route of a partition for a consumer in a rack.
func (r *readRouter) route(t *kernel.Topic, index int32, rack string, now time.Time) readRoute {
	cfg := r.view.cfg
	placed := r.view.partition(t, index)
	key := redirectKey{topic: t.ID, index: index, group: t.LocationOf(index).Group, epoch: placed.epoch}
	if r.follows(t, index) {
		serve := rack == cfg.Rack && r.followerServes(key.group)
		return readRoute{follower: true, serve: serve, other: r.wayBack(placed)}
	}

	here := readRoute{serve: true, other: noReplica}
	if rack == cfg.Rack {
		return here
	}

	replica := r.replicaIn(rack, placed, key)
	if replica == noReplica {
		delete(r.redirected, key) // the consumer may be redirected as soon as the follower has recovered
		return here
	}
	if at, ok := r.redirected[key]; ok && now.Sub(at) <= redirectPause {
		return here
	}

	if r.redirected == nil {
		r.redirected = map[redirectKey]time.Time{}
	}
	r.redirected[key] = now
	return readRoute{other: replica}
}

func (r *readRouter) followerServes(group uint32) bool {
	serves, ok := r.serves[group]
	if !ok {
		serves = r.view.cfg.FollowerServes(group)
		r.serves[group] = serves
	}
	return serves
}

// replicaIn returns a readable replica in a rack, or noReplica. It considers only those that Metadata lists, because
// Java's client refuses others.
func (r *readRouter) replicaIn(rack string, placed *groupView, key redirectKey) int32 {
	var found []int32
	for _, b := range r.view.brokers {
		listed := b.rack == rack && slices.Contains(placed.isr, b.id)
		if listed && slices.Contains(r.view.cfg.ReadableReplicas(key.group), b.node) {
			found = append(found, b.id)
		}
	}

	if len(found) == 0 {
		return noReplica
	}
	return found[int(key.index)%len(found)]
}

// wayBack returns the broker to which a follower sends a consumer back, normally the leader. If this node knows of no
// leader, it may be cut off from the cluster, so wayBack returns another replica.
func (r *readRouter) wayBack(placed *groupView) int32 {
	if placed.leader >= 0 {
		return placed.leader
	}

	for _, id := range slices.Concat(placed.isr, placed.replicas) {
		reachable := slices.ContainsFunc(r.view.brokers, func(b advertisedBroker) bool { return b.id == id })
		if reachable && id != r.view.cfg.NodeID {
			return id
		}
	}
	return noReplica
}

// redirect makes the response name another replica in place of records.
func (p *fetchPart) redirect() {
	p.preferred = p.route.other
	if p.route.follower {
		p.code = kerr.NotLeaderForPartition.Code
	}
}
