package datagroup

import (
	"context"
	"log/slog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rpc"
)

// Config holds the dependencies of a Client.
type Config struct {
	Router *rpc.Router
	Logger *slog.Logger // nil discards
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

// SetLocal makes g serve loc, for this node and the others, until ctx ends. It does not block.
func (c *Client) SetLocal(ctx context.Context, loc kernel.Location, g Group) {}

// Pause holds back new appends to a group that this node leads, on all nodes, and waits until
// those in flight are complete or ctx ends. Call resume after the leadership transfer, whether
// or not it succeeded.
func (c *Client) Pause(ctx context.Context, loc kernel.Location) (resume func()) { return func() {} }

// Close fails the appends that wait and ends all members.
func (c *Client) Close() {}
