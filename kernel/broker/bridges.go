package broker

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Bridges are the services outside the kernel that move messages without a client, such as shovels.
// The broker calls Attach first and Close last, once each. The other methods must be safe for concurrent use.
type Bridges interface {
	// Attach creates the services. The kernel's services exist by then, but the node leads no data group yet, so
	// a bridge can protect its queues before a leader looks for idle ones.
	Attach(b *Broker, router *rpc.Router)
	// Orphan is the users.Orphaner of the bridges' objects. It runs in the transaction that deletes or disables a user.
	Orphan(tx *controller.Tx, user *access.Departure)
	// RouteProgress returns the progress of a topic route in one data group. It is zero unless this node runs it there.
	RouteProgress(tenant, name string, at kernel.Location) status.RouteProgress
	// Close stops the services. The data groups still run, so a bridge can finish its batch.
	Close()
}

// noBridges are the Bridges of a broker that runs only the kernel.
type noBridges struct{}

func (noBridges) Attach(*Broker, *rpc.Router) {}

func (noBridges) Orphan(*controller.Tx, *access.Departure) {}

func (noBridges) RouteProgress(string, string, kernel.Location) status.RouteProgress {
	return status.RouteProgress{}
}

func (noBridges) Close() {}
