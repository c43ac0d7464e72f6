package session

// Stall makes the attachment ignore takeovers, like one on a node that is paused.
func (s *Session) Stall() {
	s.service.mu.Lock()
	defer s.service.mu.Unlock()
	delete(s.service.attached, s.holder.Attachment.Id)
}

// Entries returns the number of sessions that the node's managers keep in memory.
func (s *Service) Entries() (n int) {
	for m := range s.managers.All() {
		m.mu.Lock()
		n += len(m.entries)
		m.mu.Unlock()
	}
	return n
}

// Counted returns the sessions and subscriptions of a tenant in the groups that the node leads.
func (s *Service) Counted(tenant string) (sessions, subscriptions int64) {
	for m := range s.managers.All() {
		c := m.usage(subject{tenant: tenant})
		sessions += c.sessions
		subscriptions += c.subscriptions
	}
	return sessions, subscriptions
}

// HasMissedAnAnswer reports whether a data group has ever failed to report its usage within usageWait.
func (s *Service) HasMissedAnAnswer() bool {
	s.tallyMu.Lock()
	defer s.tallyMu.Unlock()
	return len(s.estimates.silent) > 0
}
