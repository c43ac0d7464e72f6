package store

// tickWork is a set of things that the next tick does for a share group. A tick visits only the share groups
// that have any, so idle ones cost nothing. Work that must be repeated asks for the next tick again.
type tickWork uint8

const (
	retryRead        tickWork = 1 << iota // its records could not be read
	retryDeadLetters                      // its dead letters were postponed
	retryHeld                             // it may have held dead letters
	checkTimeouts                         // its consumers may time out
	expireLocks                           // it has records with a lock timeout
	endRefillWait                         // a consumer or a limit waits for a consumer's credit, which can time out
	lowerMarks                            // a delivery mark is ahead of the deliveries
)

// atNextTick adds to the work of a share group.
func (s *shard) atNextTick(sg *shareGroup, work tickWork) {
	if sg.tickWork == 0 {
		s.withTickWork = append(s.withTickWork, sg)
	}
	sg.tickWork |= work
}

// tickGroups does the work that share groups have asked for since the last tick.
func (s *shard) tickGroups() {
	groups := s.withTickWork
	s.withTickWork = nil

	for _, sg := range groups {
		work := sg.tickWork
		sg.tickWork = 0
		s.tickGroup(sg, work)
	}
}

func (s *shard) tickGroup(sg *shareGroup, work tickWork) {
	if work&retryRead != 0 {
		s.retryRead(sg)
	}
	if work&retryDeadLetters != 0 {
		s.retryDeadLetters(sg)
	}
	if work&retryHeld != 0 {
		s.retryHeld(sg)
	}
	if work&checkTimeouts != 0 {
		s.checkTimeouts(sg)
	}
	if work&expireLocks != 0 {
		s.expireLocks(sg)
	}
	if work&endRefillWait != 0 {
		s.queue(sg)
	}
	if work&lowerMarks != 0 {
		s.lowerMarks(sg)
	}
}
