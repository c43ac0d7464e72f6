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
	"github.com/trivium-mq/trivium/kernel/rules/smallmap"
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
	service    *Service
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
	widens     atomic.Bool   // it is in the widener's queue
	released   chan struct{} // closed once the manager has answered Detach

	mu          sync.Mutex                 // held during changes of the subscriptions
	subs        smallmap.Map[subscription] // by filter
	filterBytes int                        // total length of the keys of subs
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

// Attach attaches c to a client ID's session. It creates the session if that is missing or req.Clean is set. present
// reports whether an existing session was resumed. The consumers of the session's subscriptions are added to consumers.
//
// taken is called when another connection wants the session: at most once, and possibly before Attach returns. It may
// be nil and must not block.
//
// Errors: CodeLocked (another user's session), CodeLimit, CodeInvalidName
// (the will's topic), CodeUnavailable and CodeUnknown (a data group has no leader).
func (s *Service) Attach(
	ctx context.Context,
	c *topology.Client,
	consumers *consume.Set,
	req Request,
	taken func(),
) (sess *Session, present bool, err error) {
	growStack()
	if err := kernel.CheckClientID(req.ClientID); err != nil {
		return nil, false, err
	}

	will, err := s.newWill(c, req.Will)
	if err != nil {
		return nil, false, err
	}

	t := c.Tenant()
	sess = &Session{
		name:       name{t.Name(), req.ClientID},
		service:    s,
		client:     c,
		consumers:  consumers,
		expiry:     req.Expiry,
		released:   make(chan struct{}),
		onTakeover: taken,
	}
	if req.OneCopy {
		sess.oneCopy = new(transient.Overlap)
	}
	if will != nil && c.Identity().Grant != nil {
		sess.willTopic = string(will.Topic)
	}

	s.mu.Lock()
	s.lastID++
	sess.holder = &sessionpb.Holder{
		Tenant:     []byte(sess.tenant),
		ClientId:   []byte(req.ClientID),
		Attachment: &sessionpb.Attachment{Connection: uint64(c.ID()), Id: s.lastID, Silent: c.Info().Request},
	}
	s.attached[s.lastID] = sess
	s.mu.Unlock()

	res, err := sess.attachAtSlot(ctx, &sessionpb.AttachRequest{
		Holder:        sess.holder,
		User:          []byte(c.Identity().User),
		Administrator: c.HasTag(kernel.TagAdministrator),
		Clean:         req.Clean,
		Expiry:        int64(req.Expiry),
		Will:          will,
		Version:       c.Info().Version,
	})
	if err != nil {
		if kernel.UnavailableOrUnknown(err) && sess.attachedAt != (kernel.Location{}) { // an attempt may have succeeded
			go sess.Detach(Ending{Expiry: req.Expiry, DropWill: true})
		} else {
			sess.release()
		}
		return nil, false, err
	}
	sess.restore(res)
	if err := sess.widenInbox(ctx); err != nil { // before CONNACK, so that the client misses nothing after that
		s.limitLog.Warn().Err(err).Str("client", req.ClientID).
			Msg("failed to apply a wider MQTT rule to a session; resuming its subscriptions tries again")
	}
	return sess, res.Present, nil
}

// newWill converts a will, which may be nil. Its permission is checked when it is due.
func (s *Service) newWill(c *topology.Client, w *kernel.Will) (*sessionpb.Will, error) {
	if w == nil {
		return nil, nil
	}
	if err := s.cfg.Publish.CheckLevels(w.Topic); err != nil {
		return nil, err
	}

	subject, err := willSubject(c, w.Topic)
	if err == nil && w.Retain {
		err = retained.CheckTopic(w.Topic)
	}
	return &sessionpb.Will{
		Topic:     []byte(w.Topic),
		Record:    kernelpb.NewRecord(&w.Record),
		Retain:    w.Retain,
		Delay:     int64(w.Delay),
		Expiry:    int64(w.Expiry),
		Subject:   subject,
		Anonymous: c.Identity().Anonymous,
		Protocol:  string(c.Info().Protocol),
	}, err
}

func (s *Session) restore(res *sessionpb.AttachResponse) {
	s.epoch = res.Epoch
	s.durable = res.Durable
	s.logName = s.name.String()
	s.restorePacketIDs(res)
	if !res.Present {
		return
	}

	s.resumed = &Resumed{State: res.ResumeState}
	s.inbox.locate(res.InboxTopic, res.InboxRevision)
	// A delivery names its subscription only by a share group or by a number in the inbox. These maps lead
	// from both to the filter.
	filters := make(map[kernel.ShareGroupAddress]string)
	numbered := make(map[int32]string)
	s.subs.Grow(len(res.Subscriptions))
	s.resumed.Subscriptions = slices.Grow(s.resumed.Subscriptions, len(res.Subscriptions))

	for _, stored := range res.Subscriptions {
		sub := &subscription{
			Subscription: stored.Kernel(),
			kind:         kernel.TopicKind(stored.Kind),
			inbox:        stored.Number > 0,
			number:       stored.Number,
			scope:        string(stored.Scope),
		}
		s.put(sub)
		s.resumed.Subscriptions = append(s.resumed.Subscriptions, sub.Subscription)
		if sub.shared() {
			filters[s.shareGroup(sub)] = sub.Filter
		} else if len(res.InboxDeliveries) > 0 {
			numbered[sub.number] = sub.Filter
		}
	}

	for _, d := range res.InboxDeliveries {
		s.resumed.Deliveries = append(s.resumed.Deliveries, Delivery{d.Kernel(), numbered[d.Partition]})
	}
	for _, g := range res.Groups {
		for _, d := range g.Deliveries {
			s.resumed.Deliveries = append(s.resumed.Deliveries, Delivery{d.Kernel(), filters[d.Group.Kernel()]})
		}
	}
	// The deliveries come from several data groups, and must be resent in their original order.
	slices.SortFunc(s.resumed.Deliveries, func(a, b Delivery) int { return cmp.Compare(a.Count, b.Count) })
}

// Resume returns the state of a session that was present. Later calls return nothing.
func (s *Session) Resume() (r Resumed) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.resumed != nil {
		r, s.resumed = *s.resumed, nil
	}
	return r
}

// Expiry returns Request.Expiry, reduced to Limits.Expiry. That limit also applies to Ending.Expiry.
func (s *Session) Expiry() time.Duration { return s.service.limitExpiry(s.expiry) }

// Close is Detach with the expiry given at Attach.
func (s *Session) Close() { s.Detach(Ending{Expiry: s.expiry}) }

// Detach stops all deliveries and gives the session back. Without a leader it returns after two
// seconds and finishes in the background. Only the first call has an effect.
func (s *Session) Detach(e Ending) {
	if s.detached.Swap(true) {
		return
	}

	s.mu.Lock()
	var consumers []*consume.Consumer
	for sub := range s.subs.All {
		consumers = append(consumers, s.stopFeed(sub)...)
	}

	leave(append(consumers, s.draining...))
	if m := s.inbox.joined(); m != nil {
		m.Leave()
	}
	s.subs = smallmap.Map[subscription]{}
	s.draining = nil
	s.mu.Unlock()

	req := &sessionpb.DetachRequest{
		Holder:   s.holder,
		Expiry:   int64(e.Expiry),
		Reason:   cmp.Or(e.Reason, ReasonConnectionLost),
		DropWill: e.DropWill,
	}
	updated, packetIDs, digests := s.stopQoS2()
	if e.Expiry > 0 {
		req.ResumeState = e.State
		req.PacketIds = packetIDs
		req.PacketDigests = digests
	}

	ctx, cancel := context.WithTimeout(s.service.ctx, detachWait)
	defer cancel()

	go func() {
		defer s.release()
		growStack()
		_ = await(ctx, updated) // the next attachment repeats updates that it fences

		for s.service.ctx.Err() == nil && !s.client.Tenant().Dropped() {
			_, err := callManager(s.service.ctx, s, sessionpb.ManagerClient.Detach, req)
			if err == nil || kernel.CodeOf(err) == kernel.CodeFenced {
				return
			}
			if !kernel.UnavailableOrUnknown(err) {
				s.service.limitLog.Error().Err(err).Str("session", s.clientID).
					Msg("failed to detach an MQTT session; it counts as connected until its client returns")
				return
			}
		}
	}()
	_ = await(ctx, s.released) // after the timeout, the detach continues in the background
}

func (s *Session) release() {
	s.service.mu.Lock()
	delete(s.service.attached, s.holder.Attachment.Id)
	s.service.mu.Unlock()
	close(s.released)
}

// lock locks the subscriptions, or returns CodeFenced after Detach.
func (s *Session) lock() error {
	s.mu.Lock()
	if s.detached.Load() {
		s.mu.Unlock()
		return errTakenOver(s.clientID)
	}
	return nil
}
