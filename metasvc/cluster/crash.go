package cluster

import (
	"context"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A silent process may still be using its leases, so the other nodes normally wait until those have run out. They need
// not wait for a process that has certainly ended. A node reaches that verdict only if all of the following hold:
//
//   - Its idle connection to the process was direct: the process saw the address and port that the node dialed from.
//     A proxy that stops also closes its connections and its port, although the process behind it keeps running.
//   - That connection has ended in order. A running process closes it only after its Raft groups have stopped.
//   - Every connection that the node has accepted from the process has ended, including the relayed ones.
//   - The host of the process refuses a new connection.
//
// A verdict names one process by its boot ID, and any later connection with that process withdraws it. A proxy that
// preserves addresses and ports can cause a false verdict. The process then sees its idle connections end too, and stops
// basing its Raft leases on the earlier answers of those peers.

const (
	// verdictTime is how long after the end of an idle connection a verdict can be reached. A dying process closes its
	// sockets one by one.
	verdictTime = 500 * time.Millisecond
	// firstVerdictPause is the pause before the second attempt. It doubles with each further one.
	firstVerdictPause = time.Millisecond
)

// process identifies one run of a member.
type process struct {
	raft string
	boot uint64
}

// verdict says that a process has ended.
type verdict struct {
	boot     uint64
	withdraw context.CancelFunc
}

// crashDetector reaches and withdraws verdicts. It is safe for concurrent use.
type crashDetector struct {
	node  *Manager
	ended kernel.Notifier // the last connection that was accepted from some process has ended

	mu       sync.Mutex
	accepted map[process]int    // the number of open connections
	verdicts map[string]verdict // by Raft ID
}

// noteAccepted counts an incoming connection until it is closed, and withdraws a verdict on its sender.
func (d *crashDetector) noteAccepted(conn net.Conn, from Identity) {
	p := process{from.Raft, from.Boot}
	d.countAccepted(p, 1)
	d.noteAlive(from)

	// A relayed connection has the socket of its tunnel.
	if socket, ok := socketOf(conn).(*acceptedSocket); ok {
		context.AfterFunc(socket.open, func() { d.countAccepted(p, -1) })
	}
}

func (d *crashDetector) countAccepted(p process, change int) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.accepted[p] += change
	if d.accepted[p] == 0 {
		delete(d.accepted, p)
		d.ended.Broadcast()
	}
}

// noteAlive withdraws the verdict on a process that has sent or answered a hello.
func (d *crashDetector) noteAlive(who Identity) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if v, ok := d.verdicts[who.Raft]; ok && v.boot == who.Boot {
		v.withdraw()
		delete(d.verdicts, who.Raft)
		d.node.log.Warn().Str("peer", who.Node).
			Msg("a peer that was taken for crashed is running; turn cluster.fast_failover off if a proxy is between the nodes")
	}
}

// examine tries to reach a verdict on a process whose direct idle connection has ended in order. With a verdict, the
// groups that the process led elect at once.
func (d *crashDetector) examine(who Identity) {
	mgr := d.node

	// The terms are read before the dial, so that none of them can belong to a later process of that node.
	terms := map[*raftgroup.Group]uint64{}
	for _, replica := range mgr.openReplicas() {
		if l := leaderOf(&replica, mgr.Self().Raft); l.raft == who.Raft {
			terms[replica.Raft] = l.term
		}
	}
	mgr.connectToSuccessors(who.Raft, maps.Keys(terms))

	ctx, withdraw := context.WithCancel(mgr.ctx)
	defer withdraw()
	if !d.awaitVerdict(process{who.Raft, who.Boot}, withdraw) {
		return
	}

	mgr.log.Info().Str("peer", who.Node).Msg("the peer's process has ended; failover does not wait for its leases")
	mgr.cfg.Leaders.Notify() // wakes the controller

	var elections sync.WaitGroup
	for group, term := range terms {
		elections.Go(func() { group.ReplaceCrashed(ctx, who.Raft, term) })
	}
	elections.Wait()
}

// awaitVerdict reports whether the port and the connections of a process were closed within verdictTime.
func (d *crashDetector) awaitVerdict(p process, withdraw context.CancelFunc) bool {
	ctx, cancel := context.WithTimeout(d.node.ctx, verdictTime)
	defer cancel()

	backoff := wakeup.Backoff{Min: firstVerdictPause, Max: verdictTime / 10}
	for {
		ended := d.ended.Wait()
		if d.node.refuses(ctx, p.raft) && d.recordVerdict(p, withdraw) {
			return true
		}

		select {
		case <-ended:
		case <-time.After(backoff.Next()):
		case <-ctx.Done():
			return false
		}
	}
}

// recordVerdict records a verdict unless a connection from the process is open, and reports whether it did.
func (d *crashDetector) recordVerdict(p process, withdraw context.CancelFunc) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.accepted[p] > 0 {
		return false
	}
	d.verdicts[p.raft] = verdict{boot: p.boot, withdraw: withdraw}
	return true
}

// Crashed reports whether the process with the given Raft ID and Identity.Boot has certainly ended. Leaders.Changed
// fires when the result becomes true. Crashed does not block.
func (mgr *Manager) Crashed(raftID string, boot uint64) bool {
	mgr.crashes.mu.Lock()
	defer mgr.crashes.mu.Unlock()

	v, ok := mgr.crashes.verdicts[raftID]
	return ok && v.boot == boot
}

// ignoreEarlierAnswers is called when an idle connection has ended, because the peer may now take this node for crashed.
func (mgr *Manager) ignoreEarlierAnswers(raftID string) {
	for _, replica := range mgr.openReplicas() {
		replica.Raft.IgnoreEarlierAnswers(raftID)
	}
}

// openReplicas returns this node's replicas, or nil before Attach.
func (mgr *Manager) openReplicas() []Replica {
	if r := mgr.replicas.Load(); r != nil {
		return r.Groups
	}
	return nil
}
