package mqtt

import "github.com/trivium-mq/trivium/protocols/mqtt/wire"

const (
	// aliasProperty is the encoded size of a Topic Alias. Shorter names gain nothing.
	aliasProperty = 3
	// maxAliasedTopic limits the memory for one alias, in bytes.
	maxAliasedTopic = 1024
)

// alias replaces the topic name of an outgoing PUBLISH with a Topic Alias, or defines one
// (3.3.2.3.4). The first topics of a connection get the aliases, which are never
// reassigned. Packets must be sent in the order of these calls. The caller holds mu.
func (s *sender) alias(fr *wire.Frame) {
	if a, ok := s.aliases[string(fr.Topic)]; ok {
		fr.Alias, fr.Topic = a, nil
		return
	}
	if len(s.aliases) >= s.maxAliases || len(fr.Topic) <= aliasProperty || len(fr.Topic) > maxAliasedTopic {
		return
	}

	fr.Alias = uint16(len(s.aliases) + 1)
	if s.tooLarge(fr.Size()) {
		fr.Alias = 0
		return
	}

	if s.aliases == nil {
		s.aliases = make(map[string]uint16)
	}
	s.aliases[string(fr.Topic)] = fr.Alias
}
