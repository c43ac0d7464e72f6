package controller

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// renewalsPerLease leaves most of a lease for the election of a new controller.
const renewalsPerLease = 10

// Process returns the ID of this process, or 0 until it has registered.
func (c *Client) Process() kernel.ProcessID { return kernel.ProcessID(c.process.Load()) }

// OnProcess calls fn for the current process ID, if there is one, and for each later one before
// it gets its lease. ctx ends with that process. fn must return quickly and not call OnProcess.
func (c *Client) OnProcess(fn func(ctx context.Context, id kernel.ProcessID)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onProcess = append(c.onProcess, fn)
	if c.processCtx != nil {
		fn(c.processCtx, c.Process())
	}
}

// runProcesses registers a process and keeps its lease, and starts over when it is ended.
func (c *Client) runProcesses(ctx context.Context) {
	for {
		id, ok := c.register(ctx)
		if !ok {
			return
		}
		processCtx, cancel := context.WithCancel(ctx)
		c.mu.Lock()
		previous := c.process.Swap(uint32(id))
		c.processCtx = processCtx
		for _, fn := range c.onProcess {
			fn(processCtx, id)
		}
		c.mu.Unlock()
		if previous != 0 && c.cfg.OnEnded != nil {
			c.cfg.OnEnded(id)
		}
		c.keepLease(ctx, id)
		c.lease.set(0)
		cancel()
		if ctx.Err() == nil {
			c.cfg.Logger.Warn().Uint32("process", uint32(id)).Msg("the cluster has declared this node lost; closing all client connections")
		}
	}
}

// register retries until the process is registered or ctx ends.
func (c *Client) register(ctx context.Context) (kernel.ProcessID, bool) {
	for logged := false; ctx.Err() == nil; {
		if lead, changed := c.cfg.Catalog.Leadership(); lead.LeaderID == "" {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		res, err := c.do(ctx, false, catalog.RegisterProcess{Node: c.cfg.Node})
		if err == nil {
			return res.Process, true
		}
		if !logged && ctx.Err() == nil {
			logged = true
			c.cfg.Logger.Warn().Err(err).Msg("failed to register with the catalog; clients are refused until a retry succeeds")
		}
		select {
		case <-time.After(c.cfg.Lease / renewalsPerLease):
		case <-ctx.Done():
		}
	}
	return 0, false
}

// keepLease renews the lease until the process or ctx ends. A renewal also reports the applied
// revision, so one is sent after every change.
func (c *Client) keepLease(ctx context.Context, id kernel.ProcessID) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for due := true; ctx.Err() == nil; {
		changed := c.Changed()
		lead, leadChanged := c.cfg.Catalog.Leadership()
		if c.State().ProcessEnded(id) {
			return
		}
		if due || !lead.Leader { // the controller knows the revision of its own node
			next, ended := c.renew(ctx, id)
			if ended {
				return
			}
			timer.Reset(next)
		}
		select {
		case <-changed:
			due = false
		case <-leadChanged:
			due = true
		case <-timer.C:
			due = true
		case <-ctx.Done():
		}
	}
}

// renew asks for a lease once and returns the time until the next renewal.
func (c *Client) renew(ctx context.Context, id kernel.ProcessID) (next time.Duration, ended bool) {
	sent := c.lease.now()
	sole := c.cfg.Catalog.Raft().Lease() == raftgroup.Forever
	if !sole && c.lease.until.Load() == int64(forever) {
		c.lease.set(sent + c.cfg.Lease)
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Lease/2)
	defer cancel()
	resp, err := c.remote.Renew(ctx, &controllerpb.RenewRequest{Process: uint32(id), Applied: c.State().Revision()})
	c.observe(resp.GetProgress())
	switch {
	case err != nil || !resp.Granted:
	case sole:
		c.lease.set(forever)
		return c.cfg.Lease / 2, false
	default:
		c.lease.set(sent + c.cfg.Lease) // the controller counts from a later time
	}
	return sent + c.cfg.Lease/renewalsPerLease - c.lease.now(), resp.GetEnded()
}
