package account

// DefaultInput is the size of an Input on a node with plenty of memory, in bytes.
const DefaultInput = 1 << 30

// Input is a node's memory for the messages that it is receiving, and for the publishes that wait for the end of an
// alarm. All protocols share it. It is safe for concurrent use.
type Input struct {
	*Budget
	readAhead Pool
	backlogs  perTenant[Backlog]
}

// NewInput returns an Input in which large messages may hold size bytes. Small messages get another half of that, and
// read-ahead buffers a quarter.
func NewInput(size int) *Input {
	return &Input{
		Budget:    NewBudget(size, size/2),
		readAhead: Pool{Limit: size / 8, Node: &NodeLimit{Bytes: int64(size / 4)}},
	}
}

// ReadAhead returns the buffer for a tenant's read buffers that only make connections faster.
func (in *Input) ReadAhead(a *Account) *Buffer { return in.readAhead.Of(a) }

// Backlog returns the backlog of a tenant. a may be nil.
func (in *Input) Backlog(a *Account) *Backlog {
	return in.backlogs.of(a, func() *Backlog { return new(Backlog) })
}
