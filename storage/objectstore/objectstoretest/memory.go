// Package objectstoretest provides an in-memory object store with fault injection.
package objectstoretest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/objectstore"
)

// Op names a method of objectstore.Store.
type Op string

// The operations.
const (
	Put    Op = "put"
	Get    Op = "get"
	Stat   Op = "stat"
	List   Op = "list"
	Delete Op = "delete"
	Copy   Op = "copy"
)

// Memory implements objectstore.Store. It is safe for concurrent use.
type Memory struct {
	mu          sync.Mutex
	objects     map[string]object
	fault       func(op Op, key string) error
	unavailable bool
}

type object struct {
	objectstore.Info
	data []byte // never modified
}

// NewMemory returns an empty store.
func NewMemory() *Memory { return &Memory{objects: map[string]object{}} }

// SetFault sets a function that is called before each operation, with the prefix of a List and
// the source of a Copy as the key. If it returns an error, the operation fails with it. It may
// block and may use the store. nil removes it.
func (m *Memory) SetFault(fault func(op Op, key string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
}

// SetUnavailable starts or ends an outage, in which all operations fail with ErrUnavailable.
func (m *Memory) SetUnavailable(unavailable bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unavailable = unavailable
}

// Corrupt inverts one byte of an object and keeps its recorded checksum.
func (m *Memory) Corrupt(key string, offset int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.objects[key]
	o.data = bytes.Clone(o.data)
	o.data[offset] ^= 0xff
	m.objects[key] = o
}

// SetModified sets the modification time of an existing object.
func (m *Memory) SetModified(key string, at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.objects[key]
	o.Modified = at
	m.objects[key] = o
}

// Keys returns the sorted keys that start with prefix. Faults do not apply.
func (m *Memory) Keys(prefix string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var keys []string
	for key := range m.objects {
		if strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// begin returns the error with which an operation must fail, if any.
func (m *Memory) begin(ctx context.Context, op Op, key string) error {
	m.mu.Lock()
	fault, unavailable := m.fault, m.unavailable
	m.mu.Unlock()
	if unavailable {
		return fmt.Errorf("%s %s: %w", op, key, objectstore.ErrUnavailable)
	}
	if fault != nil {
		if err := fault(op, key); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// find begins an operation on an existing object.
func (m *Memory) find(ctx context.Context, op Op, key string) (object, error) {
	if err := m.begin(ctx, op, key); err != nil {
		return object{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.objects[key]
	if !ok {
		return o, fmt.Errorf("%s %s: %w", op, key, objectstore.ErrNotFound)
	}
	return o, nil
}

func (m *Memory) store(key string, data []byte, sum objectstore.Checksum) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.objects[key] = object{objectstore.Info{Key: key, Size: int64(len(data)), Modified: time.Now(), Checksum: sum}, data}
}

// Put implements objectstore.Store.
func (m *Memory) Put(ctx context.Context, key string, body io.ReaderAt, size int64, sum objectstore.Checksum) error {
	if err := m.begin(ctx, Put, key); err != nil {
		return err
	}
	data := make([]byte, size)
	if _, err := io.ReadFull(io.NewSectionReader(body, 0, size), data); err != nil {
		return fmt.Errorf("put %s: %w: %s", key, objectstore.ErrUnavailable, err.Error())
	}
	if sha256.Sum256(data) != sum {
		return fmt.Errorf("put %s: %w", key, objectstore.ErrChecksum)
	}
	m.store(key, data, sum)
	return nil
}

// Get implements objectstore.Store.
func (m *Memory) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	o, err := m.find(ctx, Get, key)
	if err != nil {
		return nil, err
	}
	data := o.data[min(offset, o.Size):]
	if length >= 0 {
		data = data[:min(length, int64(len(data)))]
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// Stat implements objectstore.Store.
func (m *Memory) Stat(ctx context.Context, key string) (objectstore.Info, error) {
	o, err := m.find(ctx, Stat, key)
	return o.Info, err
}

// List implements objectstore.Store.
func (m *Memory) List(ctx context.Context, prefix string, fn func(objectstore.Info) error) error {
	if err := m.begin(ctx, List, prefix); err != nil {
		return err
	}

	for _, key := range m.Keys(prefix) {
		m.mu.Lock()
		o, ok := m.objects[key]
		m.mu.Unlock()
		if !ok {
			continue
		}
		if err := fn(objectstore.Info{Key: key, Size: o.Size, Modified: o.Modified}); err != nil {
			return err
		}
	}
	return nil
}

// Delete implements objectstore.Store.
func (m *Memory) Delete(ctx context.Context, key string) error {
	if err := m.begin(ctx, Delete, key); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.objects, key)
	return nil
}

// Copy implements objectstore.Store.
func (m *Memory) Copy(ctx context.Context, from, to string) error {
	o, err := m.find(ctx, Copy, from)
	if err == nil {
		m.store(to, o.data, o.Checksum)
	}
	return err
}

// Location implements objectstore.Store.
func (m *Memory) Location() string { return "memory/" }
