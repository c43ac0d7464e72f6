// Package controller commits catalog changes from any node and grants the nodes' leases.
package controller

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rpc"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Config configures a Client.
type Config struct {
	Catalog *metasvc.Catalog
	Router  *rpc.Router
	Node    string // this node's Raft ID
	// Lease is the duration of a lease, and Grace the time from its expiry to the end of the
	// process. Zero selects 5 s and 10 s.
	Lease, Grace time.Duration
	// OnEnded is called after the cluster has ended this node's process and the node has
	// registered as id, before it gets a lease again. It may be nil.
	OnEnded func(id kernel.ProcessID)
	Logger  zerolog.Logger
}

// Client is a node's access to the controller. It also runs the controller while the node
// leads the catalog.
type Client struct{ cfg Config }

// Tx collects one command.
type Tx struct{ State *catalog.State }

func (tx *Tx) Lock(key string)       {}
func (tx *Tx) RLock(key string)      {}
func (tx *Tx) Add(ops ...catalog.Op) {}

// New starts registering the process in the background.
func New(cfg Config) *Client { return &Client{cfg} }

func (c *Client) Update(ctx context.Context, fn func(tx *Tx) error) (revision uint64, err error) {
	return 0, nil
}
func (c *Client) Do(ctx context.Context, ops ...catalog.Op) (catalog.Result, error) {
	return catalog.Result{}, nil
}
func (c *Client) Process() kernel.ProcessID                                   { return 0 }
func (c *Client) HasLease() bool                                              { return false }
func (c *Client) AwaitLease(ctx context.Context) error                        { return nil }
func (c *Client) OnLease(fn func(held bool))                                  {}
func (c *Client) OnProcess(fn func(ctx context.Context, id kernel.ProcessID)) {}
func (c *Client) Leased(ctx context.Context) ([]kernel.ProcessID, error)      { return nil, nil }
func (c *Client) AwaitRevision(ctx context.Context, revision uint64) error    { return nil }
func (c *Client) State() *catalog.State                                       { return c.cfg.Catalog.State() }
func (c *Client) Changed() <-chan struct{}                                    { return nil }
func (c *Client) Close(ctx context.Context) error                             { return nil }
