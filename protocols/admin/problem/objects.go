package problem

import (
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
)

// ObjectType is the type of an Object. Background tasks have further types, such as "file".
type ObjectType string

// The types of object.
const (
	QueueObject     ObjectType = "queue"
	TopicObject     ObjectType = "topic"
	ExchangeObject  ObjectType = "exchange"
	RouteObject     ObjectType = "route"
	ShovelObject    ObjectType = "shovel"
	LinkObject      ObjectType = "link"
	GroupObject     ObjectType = "consumer_group"
	SessionObject   ObjectType = "session"
	NodeObject      ObjectType = "node"
	DataGroupObject ObjectType = "data_group" // the catalog has the number 0
)

// Object is what a problem is about. It is zero if the problem is not about a single object.
type Object struct {
	Type ObjectType
	Name string
}

// queueOrTopic returns the queue, or else the topic, that the listings have under a name. It is zero if
// there is none, so a name that only a client has used does not become an Object.
func (s *Service) queueOrTopic(tenant, name string) Object {
	if g, ok := s.broker.Status.Queue(tenant, name); ok && !g.Address.IsPrivate() {
		return Object{QueueObject, name}
	}
	if t, ok := s.broker.Status.Topic(tenant, kernel.Plain, name); ok && !t.Internal {
		return Object{TopicObject, name}
	}
	return Object{}
}

// exchange is queueOrTopic for exchanges other than the default one.
func (s *Service) exchange(tenant, name string) Object {
	if _, ok := s.broker.Status.Exchange(tenant, name); ok && name != "" {
		return Object{ExchangeObject, name}
	}
	return Object{}
}

func groupObject(group uint32) Object {
	return Object{DataGroupObject, strconv.FormatUint(uint64(group), 10)}
}
