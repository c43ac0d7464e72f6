package publish

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/record"
)

// rewrite is the immutable change that binding options (routing.Options) make to the records
// of one route. The topic gets its own copy of each record, so other targets never see
// the change.
type rewrite struct {
	topic   *routing.Topic
	key     []byte          // nil keeps the publisher's key
	headers []kernel.Header // appended
}

// Identity is the publisher of a message, as binding options see it. Either field may be empty.
type Identity struct{ User, ClientID string }

func identityOf(c *topology.Client) Identity {
	return Identity{User: c.Identity().Name(), ClientID: c.Info().ClientID}
}

// compileFor builds a route from a match, as compile does, and also applies the binding options for the publisher from.
func (s *Service) compileFor(from Identity, table *routing.Table, m routing.Match, key, name string) *resolvedRoute {
	if len(m.Options) == 0 {
		return s.compile(table, m, key, name)
	}

	m.Topics = slices.DeleteFunc(slices.Clone(m.Topics), func(t *routing.Topic) bool {
		return slices.ContainsFunc(m.Options, func(o routing.TopicOptions) bool { return o.Topic == t })
	})
	route := s.compile(table, m, key, name)
	route.matched += len(m.Options)
	route.partitioned = m.Topics // not nil, so that appends honors a key that the publisher set
	for _, o := range m.Options {
		route.rewrites = append(route.rewrites, newRewrite(from, o, name))
	}
	route.targets = s.appendRewrites(route.revision, route.targets, route.rewrites, []byte(key))
	return route
}

func newRewrite(from Identity, o routing.TopicOptions, name string) rewrite {
	rw := rewrite{topic: o.Topic}
	user, client := from.User, from.ClientID
	switch levels := strings.Split(name, "/"); {
	case o.Key == routing.KeyClientID && client != "":
		rw.key = []byte(client)
	case o.Key == routing.KeyUser && user != "":
		rw.key = []byte(user)
	case o.Key > 0 && int(o.Key) <= len(levels):
		rw.key = []byte(levels[o.Key-1])
	}

	if o.Identity && user != "" { // the broker's own messages have no user
		rw.headers = append(rw.headers, kernel.Header{Key: kernel.HeaderPublisherUser, Value: []byte(user)})
		if client != "" {
			rw.headers = append(rw.headers, kernel.Header{Key: kernel.HeaderPublisherClient, Value: []byte(client)})
		}
	}
	return rw
}

// appendRewrites appends one target for each rewrite. key is the publisher's record key.
func (s *Service) appendRewrites(revision uint64, targets []target, rewrites []rewrite, key []byte) []target {
	for i := range rewrites {
		rw, partitionKey := &rewrites[i], key
		if rw.key != nil {
			partitionKey = rw.key
		}
		to := s.targets(revision, []*routing.Topic{rw.topic}, partitionKey)[0]
		to.rewrite = rw
		targets = append(targets, to)
	}
	return targets
}

// apply writes the changed r to dst, reusing its header slice. dst aliases r.
func (rw *rewrite) apply(dst, r *kernel.Record) *kernel.Record {
	headers := append(dst.Headers[:0], r.Headers...)
	if rw.headers != nil { // a routed record may have the identity of an earlier publisher
		headers = slices.DeleteFunc(headers, func(h kernel.Header) bool { return kernel.IsPublisherHeader(h.Key) })
	}
	*dst = *r
	if rw.key != nil {
		dst.Key = rw.key
		if !slices.ContainsFunc(headers, func(h kernel.Header) bool { return h.Key == kernel.HeaderRoute }) {
			headers = append(headers, kernel.Header{Key: kernel.HeaderRoute, Value: r.Key})
		}
	}
	dst.Headers = append(headers, rw.headers...)
	return dst
}

// releaseRecord drops a reused record's references to the publisher's buffers.
func releaseRecord(r *kernel.Record) {
	clear(r.Headers)
	*r = kernel.Record{Headers: r.Headers[:0]}
}

// checkNoIdentity returns CodeInvalid if a Kafka producer's batch has an identity header.
// Kafka consumers could not tell it from one that the broker wrote.
func checkNoIdentity(topic string, batch []byte) error {
	var records record.Iter
	if err := records.Reset(batch, decompressor); err != nil {
		return kernel.Errorf(kernel.CodeCorrupt, "topic", topic, "%v", err)
	}
	for records.Next() {
		headers := records.View().Headers()
		for name, _, ok := headers.Next(); ok; name, _, ok = headers.Next() {
			if kernel.IsPublisherHeader(string(name)) {
				return kernel.Errorf(kernel.CodeInvalid, "topic", topic, "only the broker may set the header '%s' in topic '%s'",
					string(name), topic)
			}
		}
	}
	return nil
}
