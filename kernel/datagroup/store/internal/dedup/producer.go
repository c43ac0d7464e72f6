package dedup

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/storage/record"
)

// ProducerBatches is how many of a producer's last batches are kept: as many as a client has in flight.
const ProducerBatches = 5

// The memory that a tenant is charged, in bytes, for a producer in one partition and for its open
// transaction there.
const (
	producerCost    = 160
	transactionCost = 256
)

// sequence is one batch that a producer has written.
type sequence struct {
	first, last int32
	base        int64 // its offset
}

// producer is a partition's state for one idempotent producer (Kafka's
// ProducerStateManager; KIP-98, KIP-360).
type producer struct {
	id   int64
	used int64 // log time of its last batch or marker

	lastTime         int64  // highest timestamp of its last batch or marker
	open             uint64 // number of its open transaction, or 0
	ended            uint64 // number of its last transaction that has a marker
	coordinatorEpoch int32  // of that marker, or -1

	epoch   int16
	count   uint8                     // of batches
	batches [ProducerBatches]sequence // oldest first
}

// partitionProducers holds the producers of one partition.
type partitionProducers struct {
	list []*producer // by ID
	open int         // producers with an open transaction

	// These are not replicated state.
	oldest  int64            // a lower bound of producer.used among those without an open transaction
	account *account.Account // nil until the node knows the tenant
}

// find returns a producer, or nil. pp may be nil.
func (pp *partitionProducers) find(id int64) *producer {
	if pp == nil {
		return nil
	}
	if i, ok := pp.search(id); ok {
		return pp.list[i]
	}
	return nil
}

func (pp *partitionProducers) search(id int64) (int, bool) {
	return slices.BinarySearchFunc(pp.list, id, func(p *producer, id int64) int { return cmp.Compare(p.id, id) })
}

// charge adds the partition's memory to its account, or with sign -1 releases it.
func (pp *partitionProducers) charge(sign int64) {
	pp.account.Add(account.Producers, sign*producerCost*int64(len(pp.list)))
	pp.account.Add(account.Transactions, sign*transactionCost*int64(pp.open))
}

// Producers tracks idempotent producers. It is replicated state, so every replica detects the same duplicates. The table
// itself has no size limit. It charges its memory to the tenants' accounts, and the leader refuses new producers and
// logs which idle ones to forget. Admit and Idle may be called concurrently with the other methods.
type Producers struct {
	accountOf func(entry.PartitionID) *account.Account

	mu    sync.Mutex // held for changes, and by Admit and Idle
	parts map[entry.PartitionID]*partitionProducers
}

// Init empties the table. accountOf returns the account of a partition's tenant, or nil if it is unknown.
func (ps *Producers) Init(accountOf func(entry.PartitionID) *account.Account) {
	ps.accountOf = accountOf
	ps.parts = make(map[entry.PartitionID]*partitionProducers)
}

// Admit returns an error if a batch would add a producer or a transaction, and the tenant's account refuses the memory
// for it. accountOf returns the tenant's account.
func (ps *Producers) Admit(part entry.PartitionID, batch []byte, accountOf func() *account.Account) error {
	var cost int64
	kind := account.Producers
	ps.mu.Lock()
	p := ps.parts[part].find(record.ProducerID(batch))
	if record.IsTransactional(batch) && (p == nil || p.open == 0) {
		cost, kind = transactionCost, account.Transactions
	}
	if p == nil {
		cost, kind = cost+producerCost, account.Producers
	}
	ps.mu.Unlock()

	if cost == 0 {
		return nil
	}
	return accountOf().Admit(kind, cost)
}

// Check validates a batch about to be appended at offset end. For a duplicate it returns
// the original base offset. Otherwise, unless err is set, it records the batch, and the
// caller must append it. transaction is the number of a transactional batch's transaction, rule applies
// if the partition has no earlier batch of the producer, and now is the log time.
func (ps *Producers) Check(
	part entry.PartitionID,
	batch []byte,
	transaction uint64,
	rule kernel.FirstSequence,
	end, now int64,
) (base int64, duplicate bool, err error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	id := record.ProducerID(batch)
	epoch, first := record.ProducerEpoch(batch), record.BaseSequence(batch)
	seq := sequence{first, addSequence(first, record.LastOffsetDelta(batch)), end}
	p := ps.parts[part].find(id)
	if p != nil && epoch < p.epoch {
		return 0, false, errFenced
	}
	if err := checkTransaction(p, batch, transaction); err != nil {
		return 0, false, err
	}

	switch {
	case p == nil:
		// By default, an empty partition has had no earlier batches (KAFKA-15591), and a transaction must not commit
		// without its first batch.
		mayHaveForgotten := rule == kernel.FirstSequenceAny || (rule == kernel.FirstSequenceDefault && end > 0 && transaction == 0)
		if first != 0 && !mayHaveForgotten {
			return 0, false, errGap
		}
		p = ps.add(part, id)
	case epoch > p.epoch:
		if first != 0 {
			return 0, false, errGap
		}
		p.count = 0
	case p.count == 0 && rule == kernel.FirstSequenceAny: // a marker may have added a forgotten producer again
	default:
		for _, s := range p.batches[:p.count] {
			if s.first == seq.first && s.last == seq.last {
				return s.base, true, nil
			}
		}
		if first != addSequence(p.lastSequence(), 1) {
			return 0, false, errGap
		}
	}

	p.epoch = epoch
	p.lastTime = record.MaxTimestamp(batch)
	ps.parts[part].update(p, transaction, now)
	if p.count == ProducerBatches {
		p.count = uint8(copy(p.batches[:], p.batches[1:]))
	}
	p.batches[p.count] = seq
	p.count++
	return end, false, nil
}

// lastSequence returns the sequence number of the epoch's last record, or -1.
func (p *producer) lastSequence() int32 {
	if p.count == 0 {
		return -1
	}
	return p.batches[p.count-1].last
}

// addSequence adds to a sequence number, which wraps at 2^31.
func addSequence(s, n int32) int32 { return int32((int64(s) + int64(n)) & math.MaxInt32) }

// add adds a producer that the partition does not have. The caller holds mu, and must call update.
func (ps *Producers) add(part entry.PartitionID, id int64) *producer {
	pp := ps.parts[part]
	if pp == nil {
		pp = &partitionProducers{oldest: math.MaxInt64}
		ps.parts[part] = pp
	}
	if pp.account == nil { // a follower's catalog may have lacked the topic so far
		pp.account = ps.accountOf(part)
		pp.charge(1)
	}

	p := &producer{id: id, coordinatorEpoch: -1}
	i, _ := pp.search(id)
	pp.list = slices.Insert(pp.list, i, p)
	pp.account.Add(account.Producers, producerCost)
	return p
}

// update records that p has written at log time now, and has the given open transaction.
func (pp *partitionProducers) update(p *producer, transaction uint64, now int64) {
	switch {
	case p.open == 0 && transaction != 0:
		pp.open++
		pp.account.Add(account.Transactions, transactionCost)
	case p.open != 0 && transaction == 0:
		pp.open--
		pp.account.Add(account.Transactions, -transactionCost)
	}
	p.open = transaction
	p.used = now
	pp.oldest = min(pp.oldest, now)
}

// Idle returns the partitions in which Forget(part, before) may remove a producer. It omits a partition if match returns
// false for its account, which may be nil.
func (ps *Producers) Idle(before int64, match func(*account.Account) bool) (parts []entry.PartitionID) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for id, pp := range ps.parts {
		if pp.oldest < before && match(pp.account) {
			parts = append(parts, id)
		}
	}
	return parts
}

// Forget removes the producers of a partition that have no open transaction and last wrote before a
// log time, and returns their number.
func (ps *Producers) Forget(part entry.PartitionID, before int64) int {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	pp := ps.parts[part]
	if pp == nil {
		return 0
	}

	var kept []*producer // a new array, so that the memory is freed
	pp.oldest = math.MaxInt64
	for _, p := range pp.list {
		if p.open == 0 && p.used < before {
			continue
		}
		kept = append(kept, p)
		if p.open == 0 {
			pp.oldest = min(pp.oldest, p.used)
		}
	}

	n := len(pp.list) - len(kept)
	pp.list = kept
	pp.account.Add(account.Producers, -producerCost*int64(n))
	if kept == nil {
		delete(ps.parts, part)
	}
	return n
}

// Drop forgets the producers of a partition.
func (ps *Producers) Drop(part entry.PartitionID) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if pp := ps.parts[part]; pp != nil {
		pp.charge(-1)
		delete(ps.parts, part)
	}
}

// Release returns all memory to the accounts, and charges nothing afterwards.
func (ps *Producers) Release() {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.accountOf = func(entry.PartitionID) *account.Account { return nil }
	for _, pp := range ps.parts {
		pp.charge(-1)
		pp.account = nil
	}
}

// AppendTo encodes all producers, by partition and ID. times holds their log times in the same order.
func (ps *Producers) AppendTo(dst []byte) (_, times []byte) {
	n := 0
	for _, pp := range ps.parts {
		n += len(pp.list)
	}

	dst = binary.AppendUvarint(dst, uint64(n))
	var last int64
	for _, part := range slices.Sorted(maps.Keys(ps.parts)) {
		for _, p := range ps.parts[part].list {
			dst = p.appendTo(binary.AppendUvarint(dst, uint64(part)))
			times = binary.AppendVarint(times, p.used-last)
			last = p.used
		}
	}
	return dst, times
}

func (p *producer) appendTo(dst []byte) []byte {
	dst = binary.AppendVarint(dst, p.id)
	dst = binary.AppendVarint(dst, int64(p.epoch))
	dst = binary.AppendVarint(dst, p.lastTime)
	dst = binary.AppendUvarint(dst, p.open)
	dst = binary.AppendUvarint(dst, p.ended)
	dst = binary.AppendVarint(dst, int64(p.coordinatorEpoch))
	dst = binary.AppendUvarint(dst, uint64(p.count))
	for _, s := range p.batches[:p.count] {
		dst = binary.AppendVarint(dst, int64(s.first))
		dst = binary.AppendVarint(dst, int64(s.last))
		dst = binary.AppendUvarint(dst, uint64(s.base))
	}
	return dst
}

// Decode reads the first result of AppendTo. The producers get the log time now.
func (ps *Producers) Decode(d *entry.Decoder, now int64) {
	const leastSize = 8
	ps.mu.Lock()
	defer ps.mu.Unlock()

	for n := d.CountOf(leastSize); n > 0 && d.Err() == nil; n-- {
		part, id := entry.PartitionID(d.Uint()), d.Int()
		if ps.parts[part].find(id) != nil {
			d.Fail("repeated producer")
			return
		}

		p := ps.add(part, id)
		p.epoch = int16(d.Int())
		p.lastTime = d.Int()
		ps.parts[part].update(p, d.Uint(), now)
		p.ended = d.Uint()
		p.coordinatorEpoch = int32(d.Int())
		for k := d.UpTo(ProducerBatches); k > 0 && d.Err() == nil; k-- {
			p.batches[p.count] = sequence{int32(d.Int()), int32(d.Int()), d.Offset()}
			p.count++
		}
	}
}

// DecodeTimes reads the second result of AppendTo, after Decode.
func (ps *Producers) DecodeTimes(d *entry.Decoder) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	var last int64
	for _, part := range slices.Sorted(maps.Keys(ps.parts)) {
		pp := ps.parts[part]
		for _, p := range pp.list {
			last += d.Int()
			pp.update(p, p.open, last)
		}
	}
}

// Errors of Producers.Check.
var (
	errGap    = &kernel.Error{Code: kernel.CodeSequenceGap, Detail: "out-of-order sequence number"}
	errFenced = &kernel.Error{Code: kernel.CodeFenced, Detail: "producer fenced by a newer epoch"}
)
