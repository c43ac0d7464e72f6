package placement

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/sharegroup"
)

// eventKind is the type of a shard event. Events arrive in log order, so a shard's
// durable state is that of its last event.
type eventKind uint8

const (
	evExtended     eventKind = iota + 1 // part has new records; those that expire by themselves lie below n
	evSettled                           // data settles records of share on part
	evTrimmed                           // part starts at n now
	evPartition                         // part was made
	evGroup                             // share was made
	evWindow                            // share has a window on part
	evOwner                             // share is an owner (on) or not
	evRetention                         // part has another retention
	evDropped                           // share is gone
	evTopicDropped                      // topic is gone, after its shares
	evLead                              // leadership of term n begins
	evUnlead                            // leadership ends
	evSnapshot                          // add the durable windows to a snapshot
	evBound                             // record n of part is bound to session
	evUnbound                           // the record is no longer bound
	evForgotten                         // the session ended and has no bound records
	evTick                              // time passes
	evCall                              // call runs
	evLimits                            // share has other limits
	evLease                             // the lease holds again
)

// event is one item in a shard's mailbox; the fields that its kind has are
// set.
type event struct {
	kind      eventKind
	on        bool
	share     *shareGroup
	part      *partition
	topic     *topic
	n         int64
	data      []byte
	window    *sharegroup.Window
	retention kernel.Retention
	limits    *limitsChange
	snapshot  *pendingSnapshot
	session   string
	pin       kernel.QoS2ID
	call      func()
}
