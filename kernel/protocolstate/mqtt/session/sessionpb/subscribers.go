package sessionpb

import (
	"bytes"

	"github.com/trivium-mq/trivium/kernel"
)

// KernelNames returns the topic names of the request.
func (r *SubscribersRequest) KernelNames() (names []kernel.InboxName) {
	for _, n := range r.Names {
		names = append(names, kernel.InboxName{Name: string(n.Name), Plain: n.Plain})
	}
	return names
}

// Add adds a subscriber if req selects it. It returns false, and sets Incomplete, if the list is
// full.
func (l *SubscriberList) Add(req *SubscribersRequest, s *Subscriber) bool {
	if (len(req.User) > 0 && !bytes.Equal(req.User, s.User)) ||
		(len(req.ClientId) > 0 && !bytes.Equal(req.ClientId, s.ClientId)) {
		return true
	}
	if len(l.Subscribers) >= int(req.Limit) {
		l.Incomplete = true
		return false
	}
	l.Subscribers = append(l.Subscribers, s)
	return true
}
