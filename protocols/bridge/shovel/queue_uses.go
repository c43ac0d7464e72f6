package shovel

import (
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// queueUse is one way in which a shovel uses a queue of this cluster.
type queueUse struct {
	tenant, queue string
	use           leader.Use
}

// usesOf lists the queues that a shovel names or may have declared.
func usesOf(spec *Spec) (list []queueUse) {
	if spec.Result != nil {
		return nil
	}

	if e := &spec.Source; !e.Remote() {
		for _, queue := range []string{e.Queue, ownName(spec), ownGroup(spec, e.Queue+e.Topic)} {
			list = append(list, queueUse{e.Tenant, queue, leader.Read})
		}
	}

	if e := &spec.Target; !e.Remote() && e.Protocol != MQTT {
		list = append(list, queueUse{e.Tenant, e.queueName() + e.Topic, leader.Written})
	}
	tenant, queue := spec.DeadLetters()
	if spec.Otherwise != "" {
		list = append(list, queueUse{tenant, spec.Otherwise, leader.Written})
	}
	return append(list, queueUse{tenant, queue, leader.Written})
}

// queueUses indexes the queues of all unfinished shovels, so that their leaders do not delete them as
// unused while a shovel waits or is stopped. It is safe for concurrent use.
type queueUses struct {
	mu       sync.RWMutex
	byShovel map[string][]queueUse // by catalog key
	counts   map[queueUse]int
}

// load replaces the index.
func (u *queueUses) load(view *metacache.View) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.byShovel, u.counts = map[string][]queueUse{}, map[queueUse]int{}
	view.State().Values(topology.ShovelPrefix, u.add)
}

// put follows a change of one definition. An empty value deletes it.
func (u *queueUses) put(key string, value []byte) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, use := range u.byShovel[key] {
		u.counts[use]--
		if u.counts[use] == 0 {
			delete(u.counts, use)
		}
	}
	delete(u.byShovel, key)
	u.add(key, value)
}

func (u *queueUses) add(key string, value []byte) {
	spec, ok := decodeSpec(value)
	if !ok {
		return
	}
	u.byShovel[key] = usesOf(spec)
	for _, use := range u.byShovel[key] {
		u.counts[use]++
	}
}

// of is the hook of leader.Host.OnUse.
func (u *queueUses) of(addr kernel.ShareGroupAddress) leader.Use {
	u.mu.RLock()
	defer u.mu.RUnlock()
	if len(u.counts) == 0 {
		return 0
	}
	name := metacache.QueueName(addr)
	for _, use := range []leader.Use{leader.Read, leader.Written} {
		if u.counts[queueUse{addr.Tenant, name, use}] > 0 {
			return use
		}
	}
	return 0
}
