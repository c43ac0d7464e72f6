package session

import "slices"

// maxListed is the number of subscriptions up to which a list is smaller than a map, and as fast.
const maxListed = 8

// subscriptionSet holds the subscriptions of an attachment by filter. The zero value is empty.
type subscriptionSet struct {
	list     []*subscription
	byFilter map[string]*subscription // replaces list beyond maxListed
}

func (s *subscriptionSet) len() int { return len(s.list) + len(s.byFilter) }

func (s *subscriptionSet) index(filter string) int {
	return slices.IndexFunc(s.list, func(sub *subscription) bool { return sub.Filter == filter })
}

// get returns a subscription, or nil.
func (s *subscriptionSet) get(filter string) *subscription {
	if i := s.index(filter); i >= 0 {
		return s.list[i]
	}
	return s.byFilter[filter]
}

// grow prepares for n more subscriptions.
func (s *subscriptionSet) grow(n int) {
	if s.byFilter != nil || len(s.list)+n <= maxListed {
		return
	}
	s.byFilter = make(map[string]*subscription, len(s.list)+n)
	for _, sub := range s.list {
		s.byFilter[sub.Filter] = sub
	}
	s.list = nil
}

// put adds a subscription, or replaces the one with its filter. It reports whether it has added it.
func (s *subscriptionSet) put(sub *subscription) bool {
	if i := s.index(sub.Filter); i >= 0 {
		s.list[i] = sub
		return false
	}
	s.grow(1)
	before := s.len()
	if s.byFilter != nil {
		s.byFilter[sub.Filter] = sub
	} else {
		s.list = append(s.list, sub)
	}
	return s.len() > before
}

func (s *subscriptionSet) delete(filter string) {
	if i := s.index(filter); i >= 0 {
		s.list = slices.Delete(s.list, i, i+1)
	}
	delete(s.byFilter, filter)
}

// all yields the subscriptions in no particular order.
func (s *subscriptionSet) all(yield func(*subscription) bool) {
	for _, sub := range s.list {
		if !yield(sub) {
			return
		}
	}
	for _, sub := range s.byFilter {
		if !yield(sub) {
			return
		}
	}
}
