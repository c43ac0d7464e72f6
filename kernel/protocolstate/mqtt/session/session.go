package session

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// detachWait is how long Detach waits for the manager before it continues in the background.
const detachWait = 2 * time.Second

// Request holds the parameters of Service.Attach.
type Request struct {
	ClientID string
	Clean    bool          // discard existing state
	Expiry   time.Duration // session lifetime after Detach
	// Will, which may be nil, is published at Detach, or after its delay if the session has not
	// resumed, or when the session ends. The loss of the connection's node counts as Detach.
	Will *kernel.Will
	// OneCopy delivers a message once, with the highest QoS, if several subscriptions that are not
	// shared match it.
	OneCopy bool
}

// Session is an attachment to a client ID's session. It is safe for concurrent use.
type Session struct {
	name
	s          *Service
	client     *topology.Client
	consumers  *consume.Set    // of the connection
	attachedAt kernel.Location // the data group that was asked to attach it; see location
	holder     *sessionpb.Holder
	expiry     time.Duration
	epoch      uint64
	logName    string // kernel.SessionName
	durable    bool
	willTopic  string // set only for an external identity, whose grant may be renewed

	onTakeover func()      // may be nil
	taken      atomic.Bool // onTakeover was called
	detached   atomic.Bool
	released   chan struct{} // closed once the manager has answered Detach

	mu          sync.Mutex // held during changes of the subscriptions
	subs        subscriptionSet
	filterBytes int // total length of the keys of subs
	// draining holds the consumers of removed shared subscriptions, oldest first. They get no
	// new deliveries, but the client can still settle theirs (MQTT 5.0, 3.10.4-3).
	draining []*consume.Consumer
	resumed  *Resumed // nil once Resume has returned it
	inbox    inboxFeed
	oneCopy  *transient.Overlap // nil without Request.OneCopy
	overlaps *overlapCheck      // nil unless the session has more filters than may overlap

	qos2 qos2
}

// Resumed is the state in which an attachment finds its session.
type Resumed struct {
	// Subscriptions deliver nothing until they are passed to Subscribe again.
	Subscriptions []kernel.Subscription
	Deliveries    []Delivery // in the order of sending
	State         []byte     // Ending.State of the previous attachment, if that detached
}

// Delivery is an outbound QoS 2 delivery with its subscription.
type Delivery struct {
	kernel.QoS2Delivery
	Filter string // empty if unsubscribed, or for a retained message
}

// Ending holds the parameters of Session.Detach.
type Ending struct {
	Expiry   time.Duration // replaces Request.Expiry; 0 discards the session
	Reason   string        // for the disconnected event; empty means ReasonConnectionLost
	DropWill bool
	// State is stored for the next attachment. Nil keeps the state that this one found.
	State []byte
}

// Attach attaches c to a client ID's session, creating one if it is missing or Clean is set.
// present reports whether it resumes one. taken, which may be nil and must not block, is called
// at most once, possibly before Attach returns, when another connection wants the session.
// The consumers of its subscriptions are added to consumers.
//
// Errors: CodeLocked (another user's session), CodeLimit, CodeInvalidName
// (the will's topic), CodeUnavailable and CodeUnknown (a data group has no leader).
func (s *Service) Attach(ctx context.Context, c *topology.Client, consumers *consume.Set, req Request, taken func()) (h *Session, present bool, err error) {
	growStack()
	if err := kernel.CheckClientID(req.ClientID); err != nil {
		return nil, false, err
	}
	will, err := newWill(c, req.Will)
	if err != nil {
		return nil, false, err
	}
	t := c.Tenant()
	h = &Session{
		name: name{t.Name(), req.ClientID}, s: s, client: c, consumers: consumers, expiry: req.Expiry,
		released: make(chan struct{}), onTakeover: taken,
	}
	if req.OneCopy {
		h.oneCopy = new(transient.Overlap)
	}
	if will != nil && c.Identity().Grant != nil {
		h.willTopic = string(will.Topic)
	}
	s.mu.Lock()
	s.lastID++
	h.holder = &sessionpb.Holder{
		Tenant: []byte(h.tenant), ClientId: []byte(req.ClientID),
		Attachment: &sessionpb.Attachment{Connection: uint64(c.ID()), Id: s.lastID, Silent: c.Info().Request},
	}
	s.attached[s.lastID] = h
	s.mu.Unlock()
	res, err := h.attachAtSlot(ctx, &sessionpb.AttachRequest{
		Holder: h.holder, User: []byte(c.Identity().User), Administrator: c.HasTag(kernel.TagAdministrator),
		Clean: req.Clean, Expiry: int64(req.Expiry), Will: will, Version: c.Info().Version,
	})
	if err != nil {
		if kernel.Unserved(err) && h.attachedAt != (kernel.Location{}) { // an attempt may have succeeded
			go h.Detach(Ending{Expiry: req.Expiry, DropWill: true})
		} else {
			h.release()
		}
		return nil, false, err
	}
	h.restore(res)
	return h, res.Present, nil
}

// newWill converts a will, which may be nil. Its permission is checked when it is due.
func newWill(c *topology.Client, w *kernel.Will) (*sessionpb.Will, error) {
	if w == nil {
		return nil, nil
	}
	subject, err := willSubject(c, w.Topic)
	if err == nil && w.Retain {
		err = retained.CheckTopic(w.Topic)
	}
	return &sessionpb.Will{
		Topic: []byte(w.Topic), Record: kernelpb.NewRecord(&w.Record), Retain: w.Retain, Delay: int64(w.Delay), Expiry: int64(w.Expiry),
		Subject: subject, Anonymous: c.Identity().Anonymous, Protocol: string(c.Info().Protocol),
	}, err
}

func (h *Session) restore(res *sessionpb.AttachResponse) {
	h.epoch = res.Epoch
	h.durable = res.Durable
	h.logName = h.name.String()
	h.restorePacketIDs(res)
	if !res.Present {
		return
	}
	h.resumed = &Resumed{State: res.ResumeState}
	h.inbox.locate(res.InboxTopic, res.InboxRevision)
	filters := make(map[kernel.ShareGroupAddress]string)
	numbered := make(map[int32]string)
	h.subs.grow(len(res.Subscriptions))
	h.resumed.Subscriptions = slices.Grow(h.resumed.Subscriptions, len(res.Subscriptions))
	for _, stored := range res.Subscriptions {
		sub := &subscription{
			Subscription: stored.Kernel(), kind: kernel.TopicKind(stored.Kind), inbox: stored.Number > 0, number: stored.Number,
		}
		h.put(sub)
		h.resumed.Subscriptions = append(h.resumed.Subscriptions, sub.Subscription)
		if sub.shared() {
			filters[h.shareGroup(sub)] = sub.Filter
		} else if len(res.InboxDeliveries) > 0 {
			numbered[sub.number] = sub.Filter
		}
	}
	for _, d := range res.InboxDeliveries {
		h.resumed.Deliveries = append(h.resumed.Deliveries, Delivery{d.Kernel(), numbered[d.Partition]})
	}
	for _, g := range res.Groups {
		for _, d := range g.Deliveries {
			h.resumed.Deliveries = append(h.resumed.Deliveries, Delivery{d.Kernel(), filters[d.Group.Kernel()]})
		}
	}
	slices.SortFunc(h.resumed.Deliveries, func(a, b Delivery) int { return cmp.Compare(a.Count, b.Count) })
}

// Resume returns the state of a session that was present. Later calls return nothing.
func (h *Session) Resume() (r Resumed) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.resumed != nil {
		r, h.resumed = *h.resumed, nil
	}
	return r
}

// Expiry returns Request.Expiry, reduced to the maximum. That also limits Ending.Expiry.
func (h *Session) Expiry() time.Duration { return h.s.limitExpiry(h.expiry) }

// Close is Detach with the expiry given at Attach.
func (h *Session) Close() { h.Detach(Ending{Expiry: h.expiry}) }

// Detach stops all deliveries and gives the session back. Without a leader it returns after two
// seconds and finishes in the background. Only the first call has an effect.
func (h *Session) Detach(e Ending) {
	if h.detached.Swap(true) {
		return
	}
	h.mu.Lock()
	var consumers []*consume.Consumer
	for sub := range h.subs.all {
		consumers = append(consumers, h.stopFeed(sub)...)
	}
	leave(append(consumers, h.draining...))
	if m := h.inbox.joined(); m != nil {
		m.Leave()
	}
	h.subs = subscriptionSet{}
	h.draining = nil
	h.mu.Unlock()
	req := &sessionpb.DetachRequest{
		Holder: h.holder, Expiry: int64(e.Expiry), Reason: cmp.Or(e.Reason, ReasonConnectionLost), DropWill: e.DropWill,
	}
	updated, packetIDs := h.stopQoS2()
	if e.Expiry > 0 {
		req.ResumeState, req.PacketIds = e.State, packetIDs
	}
	ctx, cancel := context.WithTimeout(h.s.ctx, detachWait)
	defer cancel()
	go func() {
		defer h.release()
		growStack()
		_ = await(ctx, updated) // the next attachment repeats updates that it fences
		for h.s.ctx.Err() == nil && !h.client.Tenant().Dropped() {
			_, err := callManager(h.s.ctx, h, sessionpb.ManagerClient.Detach, req)
			if err == nil || kernel.CodeOf(err) == kernel.CodeFenced {
				return
			}
			if !kernel.Unserved(err) {
				h.s.limitLog.Error().Err(err).Str("session", h.clientID).Msg("failed to detach an MQTT session; it counts as connected until its client returns")
				return
			}
		}
	}()
	_ = await(ctx, h.released) // see above
}

func (h *Session) release() {
	h.s.mu.Lock()
	delete(h.s.attached, h.holder.Attachment.Id)
	h.s.mu.Unlock()
	close(h.released)
}

// lock locks the subscriptions, or returns CodeFenced after Detach.
func (h *Session) lock() error {
	h.mu.Lock()
	if h.detached.Load() {
		h.mu.Unlock()
		return errTakenOver(h.clientID)
	}
	return nil
}
