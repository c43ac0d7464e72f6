package controller

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	renewalsPerLease = 4
	retriesPerLease  = 10
	// soleRenewal is how often the catalog's only voter checks that it still is.
	soleRenewal = 2500 * time.Millisecond
)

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
		c.cfg.Router.Register(processCtx, kernel.Location{Process: id}, &controllerpb.Replica_ServiceDesc, replicaServer{c})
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
		stop := spawn(func(ctx context.Context) { c.renewWithoutController(ctx, id) })
		c.keepLease(ctx, id)
		stop()
		c.lease.low.Stop() // the first lease of a process comes from the controller
		c.lease.catchUps.pending = nil
		c.lease.drop(0)
		cancel()
		if ctx.Err() == nil {
			c.cfg.Logger.Warn().Uint32("process", uint32(id)).
				Msg("the cluster has declared this node lost; closing all client connections")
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

		res, err := c.do(ctx, false, catalog.RegisterProcess{Node: c.cfg.Node, Boot: c.cfg.Boot})
		if err == nil {
			c.registered.Store(res.Revision)
			return res.Process, true
		}

		if !logged && ctx.Err() == nil {
			logged = true
			c.cfg.Logger.Warn().Err(err).Msg("failed to register with the catalog; clients are refused until a retry succeeds")
		}
		wakeup.Sleep(ctx, c.cfg.Lease/2)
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

		c.lease.applied(c.State().Revision())
		// The controller knows the revision of its own node.
		if due || !lead.Leader || !c.HasLease() {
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
		case <-c.lease.wanted:
			due = true
		case <-ctx.Done():
		}
	}
}

// renew asks the controller for a lease once and returns the time until the next renewal.
func (c *Client) renew(ctx context.Context, id kernel.ProcessID) (next time.Duration, ended bool) {
	start := c.lease.now()
	round := c.lease.catchUps.begun.Add(1)
	state := c.State()
	slow := c.cfg.Slow != nil && c.cfg.Slow()
	catchesUp := state.ProcessSlow(id) || (slow && !state.LeaseLost(id))
	c.lease.catchUps.needed.Store(catchesUp)
	sole := c.lease.sole()
	// A fence is complete once the process reports it, so the lease must end first.
	if state.LeaseLost(id) || (!sole && c.lease.until.Load() == int64(forever)) {
		c.lease.drop(c.cfg.outage())
	}

	ctx, cancel := context.WithTimeout(ctx, c.cfg.Lease)
	defer cancel()

	resp, err := c.remote.Renew(ctx, &controllerpb.RenewRequest{
		Process: uint32(id),
		Applied: state.Revision(),
		Synced:  c.Synced(),
		Slow:    slow,
	})
	c.observe(resp.GetProgress().GetSynced())

	// The other nodes must know a process that has clients.
	admitted := err == nil && !resp.Ended && c.AwaitComplete(ctx, c.registered.Load()) == nil
	if admitted && catchesUp {
		c.lease.stayAvailable(start)
		c.lease.catchUps.add(catchUp{round: round, revision: resp.Progress.GetRevision()})
		c.lease.applied(c.State().Revision())
	}

	switch {
	case !admitted || state.ProcessSlow(id):
	case c.AwaitRevision(ctx, resp.Progress.GetRevision()) != nil:
	case sole && !state.LeaseLost(id):
		c.lease.extend(id, forever)
		return soleRenewal, false
	default:
		c.lease.extend(id, start)
	}

	return start + c.cfg.ownLease()/renewalsPerLease - c.lease.now(), resp.GetEnded()
}
