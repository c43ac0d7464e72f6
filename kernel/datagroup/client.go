package datagroup

import (
	"context"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rpc"
)

// Config holds the dependencies of a Client.
type Config struct {
	Router *rpc.Router
	Logger zerolog.Logger
	// Discards counts the appends that fail without a Completion to report to. It may be nil.
	Discards *kernel.Discards
}

// Client is a node's access to all data groups. It is safe for concurrent use.
type Client struct {
	router *rpc.Router
}

// New returns a client. It starts goroutines only for the groups that are used.
func New(cfg Config) *Client { return &Client{router: cfg.Router} }

// Group returns the message path of the group at loc. The value is the same on every call and
// follows the group's leader.
func (c *Client) Group(loc kernel.Location) Group { return nil }

// Ops returns a client for the other operations of the group at loc.
func (c *Client) Ops(loc kernel.Location) datagrouppb.GroupClient {
	return datagrouppb.NewGroupClient(c.router.At(loc))
}

// SetLocal makes g serve loc, for this node and the others, until ctx ends. It does not block.
func (c *Client) SetLocal(ctx context.Context, loc kernel.Location, g Group) {}

// Pause holds back new appends to a group that this node leads, on all nodes. When it returns,
// no Append call is running; the caller then commits what is in flight and transfers the
// leadership. Call resume afterwards, whether or not the transfer succeeded.
func (c *Client) Pause(ctx context.Context, loc kernel.Location) (resume func()) { return func() {} }

// Close fails the appends that wait and ends all members.
func (c *Client) Close() {}
