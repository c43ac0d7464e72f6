package broker

import "strconv"

// restoresMark is the name of the mark (see topology.Service.Mark) that records how many restores the cluster had at
// the last start. A different number identifies the first start after a restore.
const restoresMark = "restores"

// RestartedAlone reports whether this process is an ordinary start of a single node. As in RabbitMQ, such a start
// deletes the temporary queues and imports the definitions file again. The result is valid once the broker is ready.
//
// The result is false for a node that expects peers, even while it is alone. It is also false at the first start after
// a restore, when the node must serve everything that the backup holds.
func (b *Broker) RestartedAlone() bool { return b.restartedAlone.Load() }

// finishRestart decides the result of RestartedAlone and, if that is true, deletes the temporary queues. It can be
// repeated after an error.
func (b *Broker) finishRestart() error {
	if restores := len(b.View.State().Restores()); restores > 0 {
		mark := strconv.Itoa(restores)
		b.restored = b.restored || string(b.Topology.Mark(restoresMark)) != mark
		if b.restored {
			return b.Topology.SetMark(restoresMark, []byte(mark))
		}
	}

	if !b.Node.Alone() || b.Node.ExpectsPeers() {
		return nil
	}
	b.restartedAlone.Store(true)
	return b.Topology.DropTemporaryQueues(b.ctx)
}
