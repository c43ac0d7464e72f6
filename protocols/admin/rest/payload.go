package rest

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// BeginPublish counts an unmetered request against the requests that its user may pile up. It reserves no memory, because
// http.max_connections bounds the total size of small bodies; see ReadPayload for large ones.
func (q *Request) BeginPublish() (err error) {
	q.memory, err = q.budget.small.acquire(q.Context(), q.user, 0)
	return err
}

// ReadPayload reads the body of a publish, of up to limit bytes. The result is not nil.
//
// A large body waits for the node's memory for input, like the messages of the other protocols, and counts against tenant
// until the request ends. Those waits do not count towards ReadTimeout.
func (q *Request) ReadPayload(limit int64, in *account.Input, tenant *account.Account) ([]byte, error) {
	length := q.r.ContentLength
	if length > limit {
		return nil, bodyError(&http.MaxBytesError{Limit: limit})
	}

	body := http.MaxBytesReader(q.w, q.r.Body, limit)
	start := bytes.NewBuffer([]byte{})
	if length <= smallBody {
		_, err := io.CopyN(start, body, smallBody+1)
		if err == io.EOF {
			return start.Bytes(), nil
		}
		if err != nil {
			return nil, bodyError(err)
		}
		length = limit // the length is unknown
	}

	u := &upload{request: q, body: body, control: http.NewResponseController(q.w), deadline: time.Now().Add(ReadTimeout)}
	q.payload = in.ReserveRequest(tenant, u)
	payload, err := u.read(start.Bytes(), int(length))
	if err = errors.Join(err, u.end()); err != nil {
		return nil, bodyError(err)
	}
	return payload, nil
}

// upload reads a large payload. It implements account.Sender.
type upload struct {
	request  *Request
	body     io.Reader
	deadline time.Time
	reading  atomic.Bool

	mu      sync.Mutex
	control *http.ResponseController // nil after end
	evicted bool
}

// read appends the rest of a body of at most size bytes to payload. The buffer follows the bytes received.
func (u *upload) read(payload []byte, size int) ([]byte, error) {
	size++ // the read that finds the end needs room
	for {
		if len(payload) == cap(payload) {
			allocated := min(size, max(4*len(payload), smallBody))
			if err := u.allocate(size, allocated); err != nil {
				return nil, err
			}
			payload = append(make([]byte, 0, allocated), payload...)
		}

		u.reading.Store(true)
		n, err := u.body.Read(payload[len(payload):cap(payload)])
		u.reading.Store(false)
		u.request.payload.Received(n)
		payload = payload[:len(payload)+n]

		if err == io.EOF {
			u.request.payload.Allocate(cap(payload), cap(payload)) // a body of unknown length has reserved for the limit
			return payload, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// allocate waits until a buffer of n bytes may be used for a body of size bytes.
func (u *upload) allocate(size, n int) error {
	r, ctx := u.request.payload, u.request.Context()
	if r.Allocate(size, n) {
		return nil
	}

	begin := time.Now()
	if err := u.setDeadlines(time.Time{}, time.Time{}); err != nil {
		return err
	}
	for !r.Allocate(size, n) {
		select {
		case <-r.Ready():
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	u.deadline = u.deadline.Add(time.Since(begin))
	return u.setDeadlines(u.deadline, u.deadline.Add(WriteTimeout))
}

func (u *upload) setDeadlines(read, write time.Time) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.evicted {
		return account.ErrSlowHolder
	}
	return errors.Join(u.control.SetReadDeadline(read), u.control.SetWriteDeadline(write))
}

// end extends both deadlines for the rest of the request, because net/http keeps reading to detect a disconnect.
func (u *upload) end() error {
	later := time.Now().Add(WriteTimeout)
	err := u.setDeadlines(later, later)

	u.mu.Lock()
	defer u.mu.Unlock()
	u.control = nil
	return err
}

// Awaited implements account.Sender.
func (u *upload) Awaited() bool { return u.reading.Load() }

// Evict implements account.Sender.
func (u *upload) Evict() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.control != nil {
		u.evicted = true
		_ = u.control.SetReadDeadline(time.Unix(1, 0)) // it fails only on a closed connection
	}
}
