package wire

import (
	"encoding/binary"
	"math"
	"strings"
)

// The types in this file hold the fields of performatives (section 2.7) that a server needs. Each Parse method takes
// Frame.Fields. The parsed fields of type Value and []byte alias that input.

// Settlement modes (sections 2.8.2 and 2.8.3).
const (
	SenderUnsettled = 0
	SenderSettled   = 1
	SenderMixed     = 2

	ReceiverFirst = 0
)

// Error is an error condition with a description (section 2.8.14).
type Error struct {
	Condition   Symbol
	Description string
	Info        Map // may be nil; its encoding must be shorter than maxDescription
}

func (e *Error) Error() string { return string(e.Condition) + ": " + e.Description }

// maxDescription keeps a frame with an error within MinMaxFrame.
const maxDescription = 400

// Value returns the encoding, which is absent for nil.
func (e *Error) Value() Value {
	if e == nil {
		return nil
	}
	if e.Info == nil {
		return Composite(KindError, e.Condition, shorten(e.Description, maxDescription))
	}
	info := Value(Append(nil, e.Info))
	return Composite(KindError, e.Condition, shorten(e.Description, maxDescription-len(info)), info)
}

// shorten returns valid UTF-8 of at most n bytes.
func shorten(text string, n int) string {
	return strings.ToValidUTF8(text[:min(len(text), max(n, 0))], "?")
}

// SASLInit selects a mechanism (section 5.3.3.2).
type SASLInit struct {
	Mechanism string
	Response  []byte
}

// Parse decodes the fields.
func (p *SASLInit) Parse(v Value) error {
	f := fields{v.List()}
	p.Mechanism = string(f.text())
	p.Response = f.binary()
	return f.err
}

// Open negotiates a connection.
type Open struct {
	Container, Hostname string
	MaxFrame            uint32 // bytes
	ChannelMax          uint32
	IdleTimeout         uint32 // milliseconds; 0 means none
	Properties          Value
}

// Parse decodes the fields.
func (p *Open) Parse(v Value) error {
	f := fields{v.List()}
	p.Container = string(f.text())
	p.Hostname = string(f.text())
	p.MaxFrame = f.uint(math.MaxUint32)
	p.ChannelMax = f.uint(math.MaxUint16)
	p.IdleTimeout = f.uint(0)
	f.skip(4)
	p.Properties = f.table()
	return f.err
}

// BeginSession is the performative begin.
type BeginSession struct {
	RemoteChannel  Optional
	NextOutgoingID uint32
	IncomingWindow uint32
}

// Parse decodes the fields.
func (p *BeginSession) Parse(v Value) error {
	f := fields{v.List()}
	p.RemoteChannel = f.optional()
	p.NextOutgoingID = f.mandatory("next-outgoing-id")
	p.IncomingWindow = f.mandatory("incoming-window")
	return f.err
}

// Terminus is the source or the target of a link (sections 3.5.3 and 3.5.4).
type Terminus struct {
	Encoded      Value // as received
	Kind         Kind  // Unknown if it is null
	Address      string
	HasAddress   bool
	Durable      bool // its configuration or more is to be kept
	Dynamic      bool
	Distribution string // of a source: "move", "copy" or empty
	Filter       Value  // of a source: a map
	Capabilities []Symbol
}

func (t *Terminus) parse(v Value) error {
	kind, list := v.Kind()
	*t = Terminus{Encoded: v, Kind: kind}
	if kind != KindSource && kind != KindTarget {
		return nil
	}

	f := fields{list.List()}
	address := f.text()
	t.Address, t.HasAddress = string(address), address != nil
	t.Durable = f.uint(0) != 0
	f.skip(2)
	t.Dynamic = f.bool()
	f.skip(1)
	if kind == KindSource {
		t.Distribution = string(f.text())
		t.Filter = f.table()
		f.skip(2)
	}
	t.Capabilities = f.symbols()
	return f.err
}

// Attach attaches a link to a session.
type Attach struct {
	Name                     string
	Handle                   uint32
	IsReceiver               bool
	SenderMode, ReceiverMode uint32
	Source, Target           Terminus
	Unsettled                Value // a map that is not empty resumes a link
	InitialDeliveryCount     uint32
	MaxMessage               uint64 // bytes; 0 means no limit
	Properties               Value
}

// Parse decodes the fields.
func (p *Attach) Parse(v Value) error {
	f := fields{v.List()}
	p.Name = string(f.text())
	p.Handle = f.mandatory("handle")
	p.IsReceiver = f.bool()
	p.SenderMode = f.uint(SenderMixed)
	p.ReceiverMode = f.uint(ReceiverFirst)
	source, target := f.checked(), f.checked()
	p.Unsettled = f.table()
	f.skip(1)
	p.InitialDeliveryCount = f.uint(0)
	p.MaxMessage = f.ulong()
	f.skip(2)
	p.Properties = f.table()
	if f.err != nil {
		return f.err
	}

	if err := p.Source.parse(source); err != nil {
		return err
	}
	return p.Target.parse(target)
}

// Flow updates the windows of a session and, with a handle, the credit of a link.
type Flow struct {
	NextIncomingID                    Optional
	IncomingWindow                    uint32
	NextOutgoingID, OutgoingWindow    uint32
	Handle, DeliveryCount, LinkCredit Optional
	Available                         Optional
	Drain, Echo                       bool
	Properties                        Value // of the link; Parse does not set them
}

// Parse decodes the fields.
func (p *Flow) Parse(v Value) error {
	f := fields{v.List()}
	p.NextIncomingID = f.optional()
	p.IncomingWindow = f.mandatory("incoming-window")
	p.NextOutgoingID = f.mandatory("next-outgoing-id")
	p.OutgoingWindow = f.mandatory("outgoing-window")
	p.Handle = f.optional()
	p.DeliveryCount = f.optional()
	p.LinkCredit = f.optional()
	p.Available = f.optional()
	p.Drain = f.bool()
	p.Echo = f.bool()
	return f.err
}

// AppendFrame appends the flow as a frame.
func (p *Flow) AppendFrame(b []byte, channel uint16) []byte {
	b, frame := BeginFrame(b, FrameAMQP, channel)
	b, list := Begin(AppendKind(b, KindFlow))
	b = appendOptional(b, p.NextIncomingID)
	b = AppendUint(b, p.IncomingWindow)
	b = AppendUint(b, p.NextOutgoingID)
	b = AppendUint(b, p.OutgoingWindow)
	b = appendOptional(b, p.Handle)
	b = appendOptional(b, p.DeliveryCount)
	b = appendOptional(b, p.LinkCredit)
	b = appendOptional(b, p.Available)
	b = AppendBool(b, p.Drain)
	if p.Properties == nil {
		return EndFrame(EndList(b, list, 9), frame)
	}

	b = AppendBool(b, p.Echo)
	b = AppendValue(b, p.Properties)
	return EndFrame(EndList(b, list, 11), frame)
}

func appendOptional(b []byte, o Optional) []byte {
	if !o.Set {
		return AppendNull(b)
	}
	return AppendUint(b, o.Value)
}

// Transfer carries a message or a part of one.
type Transfer struct {
	Handle                         uint32
	DeliveryID                     Optional
	Format                         uint32
	Settled, More, Resume, Aborted bool
	ReceiverMode                   uint32
	State                          Kind
}

// Parse decodes the fields.
func (p *Transfer) Parse(v Value) error {
	f := fields{v.List()}
	p.Handle = f.mandatory("handle")
	p.DeliveryID = f.optional()
	f.skip(1)
	p.Format = f.uint(0)
	p.Settled = f.bool()
	p.More = f.bool()
	p.ReceiverMode = f.uint(ReceiverFirst)
	p.State, _ = f.Next().Kind()
	p.Resume = f.bool()
	p.Aborted = f.bool()
	return f.err
}

// TransferOverhead is the most bytes of a frame that Transfer.Append and the frame header take.
const TransferOverhead = frameHeader + 3 + 3 + 5 + 5 + 6 + 2 + 1 + 1

// Append appends the performative. The delivery tag is the delivery ID.
func (p *Transfer) Append(b []byte) []byte {
	b, list := Begin(AppendKind(b, KindTransfer))
	b = AppendUint(b, p.Handle)
	b = AppendUint(b, p.DeliveryID.Value)
	b = binary.BigEndian.AppendUint32(append(b, codeBinary8, 4), p.DeliveryID.Value)
	b = AppendUint(b, p.Format)
	b = AppendBool(b, p.Settled)
	b = AppendBool(b, p.More)
	return EndList(b, list, 6)
}

// Disposition gives the state of the deliveries First to Last.
type Disposition struct {
	IsReceiver  bool
	First, Last uint32
	Settled     bool
	State       Value
}

// Parse decodes the fields.
func (p *Disposition) Parse(v Value) error {
	f := fields{v.List()}
	p.IsReceiver = f.bool()
	p.First = f.mandatory("first")
	p.Last = f.uint(p.First)
	p.Settled = f.bool()
	p.State = f.checked()
	return f.err
}

// AppendFrame appends the disposition as a frame.
func (p *Disposition) AppendFrame(b []byte, channel uint16) []byte {
	b, frame := BeginFrame(b, FrameAMQP, channel)
	b, list := Begin(AppendKind(b, KindDisposition))
	b = AppendBool(b, p.IsReceiver)
	b = AppendUint(b, p.First)
	b = AppendUint(b, p.Last)
	b = AppendBool(b, p.Settled)
	b = AppendValue(b, p.State)
	return EndFrame(EndList(b, list, 5), frame)
}

// Modified is the delivery outcome "modified" (section 3.4.5).
type Modified struct {
	Failed, Undeliverable bool
	Annotations           Value // a map
}

// Parse decodes the fields.
func (p *Modified) Parse(v Value) error {
	f := fields{v.List()}
	p.Failed = f.bool()
	p.Undeliverable = f.bool()
	p.Annotations = f.table()
	return f.err
}

// Detach detaches a link.
type Detach struct {
	Handle uint32
	Closed bool
}

// Parse decodes the fields.
func (p *Detach) Parse(v Value) error {
	f := fields{v.List()}
	p.Handle = f.mandatory("handle")
	p.Closed = f.bool()
	return f.err
}
