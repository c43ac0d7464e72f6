package kernel

// LoadKind is one of the quantities by which a cluster is balanced.
type LoadKind int

// The kinds of load.
const (
	LoadQueues      LoadKind = iota // queues and filters of shared subscriptions
	LoadPartitions                  // partitions of all other topics that clients have created
	LoadSessions                    // stored MQTT sessions
	LoadBytes                       // stored record batches, once for each partition that has them
	LoadMessageRate                 // records appended per second
	LoadByteRate                    // bytes appended per second
	loadKinds
)

// Load holds a quantity of each LoadKind.
type Load [loadKinds]float64

// Plus returns the sum of l and other.
func (l Load) Plus(other Load) Load {
	for k := range l {
		l[k] += other[k]
	}
	return l
}

// Times returns l multiplied by factor.
func (l Load) Times(factor float64) Load {
	for k := range l {
		l[k] *= factor
	}
	return l
}

// CountsAs returns the kind of load that each partition of the topic adds to: LoadQueues or LoadPartitions. ok is false
// for the topics of delayed messages and inboxes, whose partitions cost nothing until they are used.
func (t *Topic) CountsAs() (kind LoadKind, ok bool) {
	switch {
	case t.Kind == Delay || t.Kind == Inbox:
		return 0, false
	case t.Partitions == 1 && (t.Queue != nil || t.Kind != Plain):
		return LoadQueues, true
	}
	return LoadPartitions, true
}

// RebalanceKind is the kind of a RebalanceStep.
type RebalanceKind string

// The kinds of step.
const (
	RebalanceLeader  RebalanceKind = "leader"  // another replica becomes the leader
	RebalanceReplica RebalanceKind = "replica" // a replica is copied to another node, and deleted on the old one
	RebalanceSplit   RebalanceKind = "split"   // some topics, partitions and sessions leave for a new group
	RebalanceDelete  RebalanceKind = "delete"  // an empty group is deleted
)

// RebalanceStep is one change by which a cluster is balanced.
type RebalanceStep struct {
	Kind     RebalanceKind
	Group    uint32
	NewGroup uint32 // of a split
	From, To string // node IDs; empty for a split and a deletion
	Leader   string // the group's preferred leader afterwards; empty unless it changes
	Load     Load   // of the group, or of the part that is split off
}

// Rebalancing is the state of a cluster's balancing.
type Rebalancing struct {
	Paused    bool
	Active    bool           // balancing has not finished
	Waiting   string         // why no step can start, such as a node that is down; empty if one can
	Held      string         // why a step that would help cannot run, such as a lack of disk space; may be empty
	Imbalance string         // the most uneven load, if it is very uneven; may be empty
	Step      *RebalanceStep // in progress; may be nil
	Steps     int            // started since balancing last finished
}
