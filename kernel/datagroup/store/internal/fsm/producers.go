package fsm

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

const (
	// producerRetention is how long a partition remembers a producer after its last write (Kafka's
	// producer.id.expiration.ms). A producer may be kept for expirySlack longer, so that one command removes many
	// producers.
	producerRetention = 24 * time.Hour
	expirySlack       = 10 * time.Minute
	// minProducerRetention applies instead while the tenant has less than lowRoom bytes left for producers.
	minProducerRetention = time.Hour
	lowRoom              = 64 << 10
	// forgetPartitions is the most partitions in one command.
	forgetPartitions = 1024
)

// accountOf returns the account of a partition's tenant, or nil. p may be nil.
func (m *Machine) accountOf(p *Partition) *account.Account {
	if p == nil || m.Account == nil {
		return nil
	}
	return m.Account(p.topic.ID)
}

// AdmitProducer returns an error if the batch of an idempotent producer needs memory that its tenant's account refuses.
// The leader calls it before it proposes the batch.
func (m *Machine) AdmitProducer(part PartitionID, batch []byte) error {
	return m.producers.Admit(part, batch, func() *account.Account {
		m.table.mu.RLock()
		p := m.parts[part]
		m.table.mu.RUnlock()
		return m.accountOf(p)
	})
}

// ReleaseAccounts returns the machine's memory to the tenants' accounts when its replica closes.
func (m *Machine) ReleaseAccounts() { m.producers.Release() }

// ForgetProducersCommands returns the commands that remove the producers that are due.
func (m *Machine) ForgetProducersCommands(now time.Time) (commands [][]byte) {
	add := func(parts []PartitionID, retention time.Duration, early bool) {
		for chunk := range slices.Chunk(parts, forgetPartitions) {
			c := &storepb.ForgetProducers{Before: now.Add(-retention).UnixMilli(), Early: early}
			for _, id := range chunk {
				c.Partitions = append(c.Partitions, uint64(id))
			}
			commands = append(commands, encodeCommand(cmdForgetProducers, c))
		}
	}

	all := func(*account.Account) bool { return true }
	add(m.producers.Idle(now.Add(-producerRetention-expirySlack).UnixMilli(), all), producerRetention, false)
	isShort := func(a *account.Account) bool { return a.Room(account.Producers) < lowRoom }
	add(m.producers.Idle(now.Add(-minProducerRetention).UnixMilli(), isShort), minProducerRetention, true)
	return commands
}

// forgetProducers applies a cmdForgetProducers.
func (m *Machine) forgetProducers(d *entry.Decoder) {
	var c storepb.ForgetProducers
	decodeCommand(d, &c)
	if d.Err() != nil {
		return
	}
	for _, id := range c.Partitions {
		if n := m.producers.Forget(PartitionID(id), c.Before); c.Early {
			m.Metrics.ProducersForgotten.Add(uint64(n))
		}
	}
}
