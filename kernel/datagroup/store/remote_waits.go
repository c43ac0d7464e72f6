package store

import (
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// remoteWaits resumes the share groups of a shard whose records are in the object store, when a
// load has ended. The shard itself never waits. It owns its remoteWaits, whose zero value is empty.
type remoteWaits struct {
	topics map[<-chan struct{}]map[*topic]struct{} // by log.PendingError.Ready
}

// remoteWait is why a stalled share group waits for the object store.
type remoteWait uint8

const (
	remoteNone    remoteWait = iota
	remoteLoading            // the records will be there soon, so a pull waits for them
	remoteFailing
)

// awaitRemote reports whether a read failed because its records are in the object store. If so,
// the share groups of the partition run again when the read can be repeated.
func (p *partition) awaitRemote(err error) bool {
	pending := log.AsPending(err)
	if pending != nil {
		p.topic.shard.remote.add(p.topic, pending.Ready)
	}
	return pending != nil
}

// stallForRemote is awaitRemote for a read that delivery depends on. It stalls the group.
func (sg *shareGroup) stallForRemote(w *window, err error) bool {
	if !w.part.awaitRemote(err) {
		return false
	}
	sg.remote = remoteLoading
	if log.AsPending(err).Err != nil {
		sg.remote = remoteFailing
	}
	sg.holdsOrder = true
	sg.topic.shard.stall(sg)
	return true
}

// requeueOutcome returns the outcome for assigned records that are not delivered after all. A wait for
// the object store is routine, and must not mark them as redelivered.
func (sg *shareGroup) requeueOutcome() sharegroup.Outcome {
	if sg.readFailed && sg.remote != remoteNone {
		return sharegroup.Cancel
	}
	return sharegroup.Release
}

func (r *remoteWaits) add(t *topic, ready <-chan struct{}) {
	if r.topics == nil {
		r.topics = make(map[<-chan struct{}]map[*topic]struct{})
	}
	if r.topics[ready] == nil {
		r.topics[ready] = make(map[*topic]struct{})
		go func() {
			<-ready
			t.shard.ask(func() { r.resume(ready) })
		}()
	}
	r.topics[ready][t] = struct{}{}
}

func (r *remoteWaits) resume(ready <-chan struct{}) {
	topics := r.topics[ready]
	delete(r.topics, ready)
	for t := range topics {
		for _, sg := range t.state.shares {
			if sg.remote != remoteNone {
				sg.remote = remoteNone
				sg.readFailed = false
			}
			sg.postponed = false
			if sg.group == nil {
				continue
			}

			if sg.measuring() {
				for _, w := range sg.windows {
					w.ForgetSizes()
				}
			}
			t.shard.queue(sg)
			t.shard.retry(sg)
		}
	}
}
