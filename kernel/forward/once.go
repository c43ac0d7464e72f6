package forward

import (
	"context"
	"errors"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/metasvc/codec"
)

// It is remembered what a client's calls have come to when its stream has broken, and, less
// long, when its node has left this host: that may be as it was told that another one serves,
// or none, and come back before it has heard.
const (
	keepTime = 2 * time.Minute
	leftTime = 30 * time.Second
)

// maxResults is of how many calls of a client that is remembered.
const maxResults = 1024

// retryable reports whether a call of m may be repeated over another link.
func retryable(m method) bool {
	switch m {
	case methodDeclareExchange, methodDeleteExchange, methodDeclareQueue, methodDeleteQueue, methodPurgeQueue, methodBind, methodUnbind,
		methodCreateTopic, methodDeleteTopic:
		return true
	}
	return false
}

// appendMethod appends which method is called. If that is for a call of a client that may be
// repeated over another link, the host is told so.
func appendMethod(ctx context.Context, b []byte, m method) []byte {
	if c, ok := broker.CallOf(ctx); ok && retryable(m) {
		b = codec.AppendUint(codec.AppendUint(append(b, byte(methodOnce)), c.ID), c.Below)
		b = codec.AppendFlags(b, c.Retry)
	}
	return append(b, byte(m))
}

// results are what the calls of a client's connection have come to, over all its streams,
// until the client is known to have heard. The server's mutex guards them.
type results struct {
	list map[uint64]*result // by the id of the call
	ends uint64             // streams that have ended: they are kept from the last one on
}

type result struct {
	over   chan struct{} // closed when the rest is there
	values []byte        // as they are sent
	err    error
}

// known reports whether the call has been done, or refused, for certain.
func (r *result) known() bool {
	_, kept := errors.AsType[*kernel.Error](r.err) // else it was given up
	return r.err == nil || kept && !kernel.Unserved(r.err)
}

// begin notes a call, and forgets those that are over. before is what the same call has
// come to, or is about to; nil if it is the first time.
func (rs *results) begin(call broker.Call) (now, before *result) {
	for id := range rs.list {
		if id < call.Below {
			delete(rs.list, id)
		}
	}
	before = rs.list[call.ID]
	if now = (&result{over: make(chan struct{})}); len(rs.list) < maxResults {
		rs.list[call.ID] = now
	}
	return now, before
}

// once returns what does a call unless it has been done.
func (c *session) once(call broker.Call, do answer) answer {
	return func() (func([]byte) []byte, error) {
		now, before := c.server.begin(c, call)
		if now == nil {
			return nil, errGone() // the client has another stream, and calls again there
		}
		defer close(now.over)
		if before != nil {
			<-before.over // its stream has ended, and with that the call
			now.values, now.err = before.values, before.err
		}
		// What was refused may be possible by now for who does not repeat it for want of an answer.
		if before == nil || !before.known() || before.err != nil && !call.Retry {
			var values func([]byte) []byte
			if values, now.err = do(); now.err == nil && values != nil {
				now.values = values(nil)
			}
		}
		return func(b []byte) []byte { return append(b, now.values...) }, now.err
	}
}

// begin is results.begin if c is the latest session of its connection; else now is nil.
func (s *Server) begin(c *session, call broker.Call) (now, before *result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tokens[c.token] != c {
		return nil, nil
	}
	rs := s.results[c.token]
	if rs == nil {
		rs = &results{list: make(map[uint64]*result)}
		s.results[c.token] = rs
	}
	return rs.begin(call)
}

// keepResults keeps the results of a connection for a while. The caller holds mu, and no
// other session has the token.
func (s *Server) keepResults(token string, broken bool) {
	rs := s.results[token]
	if rs == nil {
		return
	}
	keep := leftTime
	if broken {
		keep = keepTime
	}
	rs.ends++
	ends := rs.ends
	time.AfterFunc(keep, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.tokens[token] == nil && s.results[token] == rs && rs.ends == ends {
			delete(s.results, token)
		}
	})
}
