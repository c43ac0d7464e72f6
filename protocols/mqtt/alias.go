package mqtt

import (
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

const (
	// aliasProperty is the encoded size of a Topic Alias. Shorter names gain nothing.
	aliasProperty = 3
	// maxAliasedTopic limits the memory for one alias, in bytes.
	maxAliasedTopic = 1024
	// aliasOverhead is the memory of an alias besides its topic name, in bytes.
	aliasOverhead = 32
	// freeAliasBytes is the memory for a client's aliases that is charged but never refused.
	freeAliasBytes = 8 << 10
)

// defineAlias stores a client's Topic Alias and returns the topic. An error closes the connection, because MQTT has no
// other way to refuse an alias.
func (c *conn) defineAlias(alias int, topic string) (string, error) {
	more := max(alias+1-len(c.aliases), 0)
	growth := more*aliasOverhead + len(topic)
	if more == 0 {
		growth -= len(c.aliases[alias])
	}

	tenant := c.client.Account()
	if c.aliasBytes+growth > freeAliasBytes {
		if err := tenant.Admit(account.Connections, int64(growth)); err != nil {
			return "", newError(wire.QuotaExceeded, "cannot store the topic alias: "+reasonString(err))
		}
	}
	tenant.Add(account.Connections, int64(growth))
	c.aliasBytes += growth

	c.aliases = append(c.aliases, make([]string, more)...)
	c.aliases[alias] = topic
	return topic, nil
}

// releaseAliases ends the charge for the aliases in both directions.
func (c *conn) releaseAliases() {
	s := &c.out
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tenantAccount.Add(account.Connections, -int64(c.aliasBytes+s.aliasBytes))
	s.maxAliases = 0
}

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

	size := aliasOverhead + len(fr.Topic)
	if int64(size) > s.tenantAccount.Room(account.Connections) {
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
	s.aliasBytes += size
	s.tenantAccount.Add(account.Connections, int64(size))
}
