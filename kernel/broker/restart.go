package broker

import "strconv"

// restoresMark names the number of restores after which a node has started.
const restoresMark = "restores"

// RestartedAlone reports whether this process is an ordinary start of a single node. As in RabbitMQ, such a start
// deletes what is not durable and imports the definitions file again. The result is valid once the broker is ready.
//
// A node that expects peers is no single node, even while it is alone. Neither is a node at its first start after
// a restore, which must serve what the backup holds.
func (b *Broker) RestartedAlone() bool { return b.restartedAlone.Load() }

// finishRestart decides what kind of start this is, and deletes what does not outlive it. It can be repeated after
// an error.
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
	return b.Topology.DropNonDurable(b.ctx)
}
