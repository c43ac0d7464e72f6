package metasvc

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Tracker watches the local replica for a command that the leader commits for this node. It
// reveals the command's outcome even if the leader's response is lost.
type Tracker struct {
	// ID must be the command's Origin.
	ID catalog.CommandID

	c       *Catalog
	result  *catalog.Result // guarded by c.mu
	skipped bool            // guarded by c.mu; a snapshot replaced entries that may hold the command
}

// Track returns a Tracker with a new ID. The caller must close it.
func (c *Catalog) Track() *Tracker {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seq++
	t := &Tracker{ID: catalog.CommandID{Boot: c.boot, Seq: c.seq}, c: c}
	c.tracked[c.seq] = t
	return t
}

// Result returns the command's result, or nil if the command has not changed the local State.
// The error is CodeUnknown if the replica was restored from a snapshot and cannot tell.
func (t *Tracker) Result() (*catalog.Result, error) {
	t.c.mu.Lock()
	defer t.c.mu.Unlock()
	if t.result == nil && t.skipped {
		return nil, kernel.NewError(kernel.CodeUnknown, "the catalog change may or may not have been applied")
	}
	return t.result, nil
}

// Close stops watching.
func (t *Tracker) Close() {
	t.c.mu.Lock()
	defer t.c.mu.Unlock()
	delete(t.c.tracked, t.ID.Seq)
}

// track records the result of a successful command.
func (c *Catalog) track(origin catalog.CommandID, res catalog.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.tracked[origin.Seq]; t != nil && t.ID == origin {
		t.result = &res
	}
}

func (c *Catalog) loseTrack() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.tracked {
		t.skipped = true
	}
}
