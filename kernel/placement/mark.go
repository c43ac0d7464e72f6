package placement

// watch tracks a group whose delivery mark is ahead of its deliveries, until ticks make
// it exact.
func (s *shard) watch(sh *shareGroup) {
	if !sh.watched {
		sh.watched = true
		s.watched = append(s.watched, sh)
	}
}

// lowerMarks makes delivery marks exact where the rate has dropped.
func (s *shard) lowerMarks() {
	now := s.clock.mono()
	list := s.watched
	s.watched = s.watched[:0]
	for _, sh := range list {
		sh.watched = false
		for _, w := range sh.windows {
			if w.Decay(now); w.Ahead() {
				s.watch(sh)
				s.touch(sh)
			}
		}
	}
	clear(list[len(s.watched):])
}

// finish stops delivery before a planned stop and proposes exact delivery marks.
func (s *shard) finish() {
	s.finished = true
	for _, sh := range s.runQueue {
		sh.queued = false
	}
	clear(s.runQueue)
	s.runQueue = s.runQueue[:0]
	for _, t := range s.topics {
		for _, sh := range t.state.shares {
			if sh.group != nil {
				sh.group.Exact()
				s.touch(sh)
			}
		}
	}
}
