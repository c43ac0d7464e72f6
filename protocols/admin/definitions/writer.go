package definitions

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/audit"
)

const (
	// importBatch is how many users, virtual hosts or permissions share a commit.
	importBatch = 1000
	// importAttempts is how often an import tries a change that times out.
	importAttempts = 5
	// importConcurrency is how many declarations run at once, so that they share commits.
	importConcurrency = 64
	// bindingBatch is how many bindings one declaration adds. The declarations of other clients wait behind
	// importConcurrency of these.
	bindingBatch = 16
)

// writer makes a sequence of changes for an Importer. It keeps the first error, and makes no change after it.
type writer struct {
	Importer
	conns       map[string]*broker.Conn // by virtual host
	done, total int64
	err         error
}

func newWriter(by Importer) *writer { return &writer{Importer: by, conns: map[string]*broker.Conn{}} }

func (w *writer) close() {
	for _, conn := range w.conns {
		conn.Close()
	}
}

// withConn calls fn with the connection to a virtual host.
func (w *writer) withConn(vhost string, fn func(*broker.Conn) error) error {
	if w.conns[vhost] == nil {
		conn, err := w.Connect(vhost)
		if err != nil {
			return err
		}
		w.conns[vhost] = conn
	}
	return fn(w.conns[vhost])
}

// commit makes an idempotent change to an object.
func (w *writer) commit(ctx context.Context, kind, name string, change func() error) {
	if w.err == nil {
		w.err = withObject(kind, name, retry(ctx, change))
	}
}

// finish reports an object as progress, and writes an audit entry unless action is empty.
func (w *writer) finish(action string, details fields) {
	w.done++
	if w.err == nil && action != "" {
		w.record(action, details)
	}
	if w.err == nil && w.Progress != nil {
		w.Progress(w.done, max(w.done, w.total))
	}
}

// record writes an audit entry. It is safe for concurrent use.
func (w *writer) record(action string, details fields) {
	w.Audit.Write(audit.Entry{Event: audit.Change, Action: action, By: w.Actor, Details: details})
}

// putAll commits objects in batches, and calls writer.finish for each.
func putAll[T any](ctx context.Context, w *writer, list []T, put func(context.Context, []T) error, action string, details func(*T) fields) {
	for batch := range slices.Chunk(list, importBatch) {
		w.commit(ctx, "", "", func() error { return put(ctx, batch) })
		for i := range batch {
			w.finish(action, details(&batch[i]))
		}
	}
}

// declareAll calls declare concurrently for each object.
func declareAll[T any](ctx context.Context, w *writer, objects []inVHost[T], declare func(*broker.Conn, T) error) {
	declareInBatches(ctx, w, objects, 1, func(conn *broker.Conn, batch []T) error { return declare(conn, batch[0]) })
}

// declareInBatches calls declare concurrently for runs of up to size objects of one virtual host.
func declareInBatches[T any](ctx context.Context, w *writer, objects []inVHost[T], size int, declare func(*broker.Conn, []T) error) {
	g, failed := errgroup.WithContext(context.Background())
	g.SetLimit(importConcurrency)
	for len(objects) > 0 && w.err == nil && failed.Err() == nil {
		vhost := objects[0].vhost
		var batch []T
		for len(objects) > 0 && objects[0].vhost == vhost && len(batch) < size {
			batch = append(batch, objects[0].object)
			objects = objects[1:]
		}

		w.err = w.withConn(vhost, func(conn *broker.Conn) error {
			g.Go(func() error { return retry(ctx, func() error { return declare(conn, batch) }) })
			return nil
		})
		for range batch {
			w.finish("", nil)
		}
	}
	w.err = cmp.Or(w.err, g.Wait())
}

// retry repeats an idempotent change while the cluster is unavailable or its outcome is unknown.
func retry(ctx context.Context, change func() error) error {
	for attempt := 1; ; attempt++ {
		err := change()
		if err == nil || attempt == importAttempts || ctx.Err() != nil {
			return err
		}
		if code := kernel.CodeOf(err); code != kernel.CodeUnavailable && code != kernel.CodeUnknown {
			return err
		}
	}
}

// withObject prefixes err with the kind and name of the object that caused it, unless kind is empty.
func withObject(kind, name string, err error) error {
	if e, ok := errors.AsType[*kernel.Error](err); ok && kind != "" && e.Name != name {
		return kernel.Errorf(e.Code, kind, name, "%s '%s': %s", kind, name, e.Error())
	}
	return err
}
