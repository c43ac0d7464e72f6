package routing

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/trivium-mq/trivium/kernel"
)

// Sender holds the permissions that decide where a message may cross between
// protocols. A target that it denies is left out of the match.
type Sender interface {
	// MayWrite reports whether the sender may write to a queue or Kafka topic.
	MayWrite(name string) bool
	// MayPublish reports whether the sender may publish to an MQTT topic.
	MayPublish(name string) bool
	// MayUseKey reports whether the sender's topic permission at kernel.ExchangeTopic allows a routing key.
	MayUseKey(key string) bool
	// RulesAllow reports whether the sender's MQTT rules, if it has any, allow a routing key at kernel.ExchangeTopic.
	// Unlike a topic permission, they also guard the ordinary bindings there.
	RulesAllow(key string) bool
	// DeniedAsKey reports whether the sender's MQTT rules deny an MQTT topic if dots separate levels too, as they do
	// for the bindings and the log of kernel.ExchangeTopic.
	DeniedAsKey(name string) bool
	// DeniedQueue reports whether an ACL denies the sender writing to a queue or Kafka topic. Unlike a missing
	// permission, a denial also stops messages that would arrive through a binding.
	DeniedQueue(name string) bool
	// DeniedExchange reports whether an ACL denies the sender writing to an exchange, even through a binding.
	DeniedExchange(name string) bool
	// AuthorMayUse reports whether the author of a policy or binding is free of denials that forbid taking messages
	// from an exchange other than kernel.ExchangeTopic.
	AuthorMayUse(tenant string, author Author, exchange string) bool
	// AuthorMayRead reports whether the rules of the author of a policy or binding let that author take a message on an
	// MQTT topic.
	AuthorMayRead(tenant string, author Author, name string) bool
	// WithAuthor returns a Sender that also needs the permissions of a policy's author.
	WithAuthor(tenant string, author kernel.Owner) Sender
}

// Message is the input to routing.
type Message struct {
	Key  string
	More []string // further keys
	// Record is nil while only the keys are known.
	Record *kernel.Record
	Fields kernel.Fields // nil: the record's headers, as texts
	Draw   uint64        // random, for exchanges that choose so
	Sender Sender        // nil: everything is allowed
	System bool          // the broker publishes it; see kernel.IsSystem
	// DeadLetter makes a delayed exchange hold the message even if an earlier delay has negated its kernel.HeaderDelay.
	// A dead letter never reaches a topic with OnlyHistory by its name.
	DeadLetter bool
	Mandatory  bool // see Topic.TakesMandatory

	name    string // MQTT topic name, if the message was published under one
	scratch []kernel.Field
	read    bool // scratch holds the headers
}

// Reset prepares for another message and keeps the buffers.
func (m *Message) Reset() { *m = Message{scratch: m.scratch[:0]} }

// Release drops references to the caller's buffers.
func (m *Message) Release() {
	clear(m.scratch)
	m.Reset()
	if cap(m.scratch) > keepFields {
		m.scratch = nil
	}
}

// keepFields is the largest capacity of Message.scratch that Release keeps for the next message.
const keepFields = 256

func (m *Message) setSender(s Sender) { m.Sender = s }

func (m *Message) keys() int { return 1 + len(m.More) }

func (m *Message) key(i int) string {
	if i == 0 {
		return m.Key
	}
	return m.More[i-1]
}

// topicName returns the MQTT topic name of a key. ok is false if the sender may not
// publish there, or to the name of the first key, under which subscribers see the message.
func (m *Message) topicName(i int) (name string, ok bool) {
	if m.name != "" {
		return m.name, true // checked by the caller of RouteName
	}
	key := m.key(i)
	return kernel.NameOfKey(key), m.Sender == nil || (m.Sender.MayUseKey(key) && (i == 0 || m.Sender.MayUseKey(m.Key)))
}

// misses reports whether the message treats the topic that it names as a missing queue.
func (m *Message) misses(t *Topic) bool {
	return (m.Mandatory && !t.TakesMandatory()) || (m.DeadLetter && t.OnlyHistory) || t.CollectsFilter()
}

// deniedByMQTTRules reports whether MQTT rules keep the message out of kernel.ExchangeTopic.
func (m *Message) deniedByMQTTRules() bool {
	if m.name != "" || m.Sender == nil {
		return false
	}
	for i := range m.keys() {
		if !m.Sender.RulesAllow(m.key(i)) {
			return true
		}
	}
	return false
}

// readableBy reports whether the author of a policy or binding may take the message from an exchange. At
// kernel.ExchangeTopic, one readable key is enough.
func (m *Message) readableBy(tenant string, author Author, exchange string) bool {
	switch {
	case author.Owner == kernel.Unrestricted || m.Sender == nil:
		return true
	case exchange != kernel.ExchangeTopic:
		return m.Sender.AuthorMayUse(tenant, author, exchange)
	case m.name != "":
		return m.Sender.AuthorMayRead(tenant, author, m.name)
	}
	for i := range m.keys() {
		if m.Sender.AuthorMayRead(tenant, author, kernel.NameOfKey(m.key(i))) {
			return true
		}
	}
	return false
}

// maxDelay is the longest delay, ten years in milliseconds.
const maxDelay = 315_360_000_000

// delay returns the message's delay in milliseconds. A header that is not a positive
// number gives 0.
func (m *Message) delay() int64 {
	for _, h := range m.Record.Headers {
		if h.Key == kernel.HeaderDelay {
			ms, err := strconv.ParseFloat(string(h.Value), 64)
			if m.DeadLetter {
				ms = math.Abs(ms)
			}
			if err == nil && ms > 0 {
				return int64(min(ms, maxDelay))
			}
			break
		}
	}
	return 0
}

// fields returns the headers, ready for find.
func (m *Message) fields() []kernel.Field {
	if m.read {
		return m.scratch
	}

	m.read = true
	if m.Fields != nil {
		m.scratch = m.Fields.AppendFields(m.scratch)
	} else {
		for i := range m.Record.Headers {
			h := &m.Record.Headers[i]
			name, own := strings.CutPrefix(h.Key, kernel.HeaderUser)
			switch {
			case !own && strings.HasPrefix(name, kernel.HeaderReserved):
			case h.Value == nil:
				m.scratch = append(m.scratch, kernel.Field{Name: name})
			default:
				m.scratch = append(m.scratch, kernel.Field{
					Name: name,
					Kind: kernel.FieldText,
					Text: unsafe.String(unsafe.SliceData(h.Value), len(h.Value)),
				})
			}
		}
	}
	sortFields(m.scratch)
	return m.scratch
}

// Match lists the topics and non-durable subscriptions that a publish reaches, each
// once. It can be reused.
type Match struct {
	Topics []*Topic
	Live   []*Subscription
	// Watches lists the subscriptions that see the message but are no destinations; see Subscription.Watch.
	Watches []*Subscription
	// Inboxes lists the inbox topics whose sessions may subscribe to one of Names. Only the leader of such a topic
	// knows whether a session really does. Inbox topics are not in Topics.
	Inboxes []*Topic
	Names   []kernel.InboxName
	// Forward lists those of Topics whose leaders give the message to the subscribers of their
	// names; see kernel.Topic.Transactional. Those subscribers are not in the match.
	Forward []kernel.TopicID
	// Replies lists the direct reply-to addresses among the keys. They need not exist.
	Replies []string
	// Options lists those of Topics that were reached by a binding with options.
	Options []TopicOptions
	// Dynamic is set if the result depends on more than the keys, so the match must be
	// repeated with the whole message.
	Dynamic bool
	// Delayed names the delayed exchanges that hold the message for Delay milliseconds.
	// Their bindings were not followed.
	Delayed []string
	Delay   int64
	// DelayedSenders holds the Sender with which the message reached each of Delayed.
	DelayedSenders []Sender
	// Logs lists the logs of the exchanges that the message reached. They are not routes, so their
	// topics are not in Topics.
	Logs []ReachedLog
	// withheld lists what the message would have reached but for the rules of an author; see Withheld.
	withheld []Withheld
	denials  []Skip // see Skipped
	omitted  map[omission]bool
	// Trace may be set by the caller. Routing adds to it, and never resets it.
	Trace *Trace

	topics    set[*Topic]
	live      set[*Subscription]
	names     set[kernel.InboxName]
	exchanges set[*exchange]
	work      []*exchange
	redirects []redirect

	skip    Skip   // see Skipped
	skipped *Topic // that skip names, if a binding may still lead there
}

// redirect is an alternate exchange from a user's policy that has yet to be visited.
type redirect struct {
	exchange string
	sender   Sender // includes the policy's author
}

// Exchanges returns the names of the exchanges that the message has reached.
func (m *Match) Exchanges() (names []string) {
	for _, e := range m.exchanges.list {
		names = append(names, e.Name)
	}
	return names
}

// Release drops references to the matches but keeps the buffers.
func (m *Match) Release() {
	clear(m.Topics)
	clear(m.Live)
	clear(m.Watches)
	clear(m.Inboxes)
	clear(m.Names)
	clear(m.Replies)
	clear(m.Options)
	m.reset()
}

func (m *Match) reset() {
	m.Topics = m.Topics[:0]
	m.Live = m.Live[:0]
	m.Watches = m.Watches[:0]
	m.Inboxes = m.Inboxes[:0]
	m.Names = m.Names[:0]
	m.names.reset()
	m.Forward = m.Forward[:0]
	m.Replies = m.Replies[:0]
	m.Dynamic = false
	m.skip, m.skipped = Skip{}, nil
	m.withheld, m.denials, m.omitted = nil, nil, nil
	m.Delayed, m.Options = m.Delayed[:0], m.Options[:0]
	m.topics.reset()
	m.live.reset()
	m.exchanges.reset()
	m.work = m.work[:0]
	clear(m.DelayedSenders)
	m.DelayedSenders = m.DelayedSenders[:0]
	clear(m.Logs)
	m.Logs = m.Logs[:0]
	clear(m.redirects)
	m.redirects = m.redirects[:0]
}

// Key matches by exchange and routing key alone. ok is false if the exchange is missing.
func (t *Table) Key(exchange, key string) (m Match, ok bool) {
	ok = t.Route(&m, exchange, &Message{Key: key})
	return m, ok
}

// Name matches by MQTT topic name alone.
func (t *Table) Name(name string) (m Match) {
	t.RouteName(&m, name, &Message{})
	return m
}

// Route fills m with the destinations of a message that is published to an exchange, following bindings to other
// exchanges. It returns false if there is no such exchange.
func (t *Table) Route(m *Match, exchange string, msg *Message) bool {
	m.reset()
	if exchange == kernel.ExchangeDefault {
		if name, ok := kernel.TopicOfReplyKey(msg.Key); !ok {
			t.queuesNamed(m, msg)
		} else if msg.Sender == nil || msg.Sender.MayPublish(name) {
			t.RouteName(m, name, msg)
		}
		return true
	}

	e, ok := t.exchanges.Get(exchange)
	if !ok {
		return false
	}
	if m.skipDeniedExchange(exchange, msg) { // no publish has checked a dead letter or a delayed message
		return true
	}
	if exchange != kernel.ExchangeTopic || !t.routeForwarded(m, e, msg) {
		t.follow(m, e, msg)
	}
	return true
}

// RouteName fills m with the destinations of a message that is published to an MQTT topic name. The keys of msg are set
// from the name.
func (t *Table) RouteName(m *Match, name string, msg *Message) {
	m.reset()
	msg.Key = kernel.KeyOfName(name)
	msg.More = nil
	msg.name = name
	if msg.forgesSystemKey() {
		return
	}

	// An MQTT topic has three kinds of destination: the queue or Kafka topic of that name, the bindings of
	// kernel.ExchangeTopic, and the subscriptions. A topic that is reached in several ways is listed once.
	if topic, ok := t.topics.Get(name); ok {
		m.enterByName(topic, msg)
	}
	if e, ok := t.exchanges.Get(kernel.ExchangeTopic); ok {
		m.exchanges.add(e) // its subscribers follow by the name
		m.work = append(m.work, e)
		t.traverse(m, msg)
	}
	t.addSubscriptions(m, name, false)
}

// follow matches a message to an exchange and to those it leads to, and to the
// subscribers if ExchangeTopic is among them.
func (t *Table) follow(m *Match, e *exchange, msg *Message) {
	m.exchanges.add(e)
	m.work = append(m.work, e)
	atTopic := t.traverse(m, msg)
	if m.Dynamic {
		return
	}

	topics, _ := t.exchanges.Get(kernel.ExchangeTopic)
	if topics == nil || !m.exchanges.has(topics) || msg.forgesSystemKey() {
		return
	}
	defer msg.setSender(msg.Sender)

	msg.Sender = atTopic
	for i := range msg.keys() {
		name, ok := msg.topicName(i)
		if !ok {
			m.Trace.addSkip(SkipPublishDenied, name)
			continue
		}

		if topic, ok := t.topics.Get(name); ok {
			if topic.Subscribed {
				m.enterByName(topic, msg)
			} else if topic.Visible() {
				m.Trace.addSkip(SkipUnsubscribed, name)
			}
			// Its subscribers get the message from this exchange, and must not get it twice.
			m.Forward = slices.DeleteFunc(m.Forward, func(id kernel.TopicID) bool { return id == topic.ID })
		}
		t.addSubscriptions(m, name, msg.keys() > 1)
	}
}

// traverse visits each exchange reachable from m.work once. If an exchange has no matching binding, the message
// continues at its alternate. traverse returns the Sender with which the message reached kernel.ExchangeTopic, if it
// did.
func (t *Table) traverse(m *Match, msg *Message) (atTopic Sender) {
	defer msg.setSender(msg.Sender)
	var e *exchange
	matched, forged := 0, msg.forgesSystemKey()
	take := func(b *edge) {
		if msg.hides(e, b) {
			return
		}
		if !msg.readableBy(t.tenant, b.author, e.Name) {
			m.withhold(t, b, msg)
			matched++ // or the denial would give the alternate exchange a message that it did not get before
			return
		}
		if b.ToExchange {
			if t.enter(m, b.Queue, msg) {
				matched++
				m.Trace.addBinding(b)
			}
			return
		}
		if m.skipDenied(b.Queue, msg) {
			return
		}

		topic, ok := t.topics.Get(b.Queue)
		if ok && topic.Migrating() {
			m.addDenial(SkipMigrating, b.Queue)
			return
		}

		matched++
		m.Trace.addBinding(b)
		if !ok {
			return
		}

		if b.options != (Options{}) {
			m.addOptions(topic, b.options)
		}
		if m.addTopic(topic) && topic.Visible() && !topic.Isolated && !forged {
			t.subscribersOf(m, topic, msg, msg.Sender)
		} else if topic.Isolated && topic.HasMQTTName() && !forged {
			t.addCollectors(m, topic.Name, kernel.Plain)
		}
	}

	for len(m.work) > 0 || t.enterRedirect(m, msg) {
		e = m.work[len(m.work)-1]
		m.work = m.work[:len(m.work)-1]
		if e.Name == kernel.ExchangeTopic {
			if forged {
				continue
			}
			atTopic = msg.Sender
			if msg.deniedByMQTTRules() || m.skipDeniedAsKey(e, msg) {
				continue
			}
		}

		m.addLog(e, msg)
		if e.Type == kernel.Delayed {
			if msg.Record == nil {
				m.Dynamic = true
				return nil
			}
			m.Delay = msg.delay()
			if m.Delay > 0 {
				m.Delayed = append(m.Delayed, e.Name)
				m.DelayedSenders = append(m.DelayedSenders, msg.Sender)
				continue
			}
		}

		// Some exchanges need more than the keys, such as the headers. The caller must then repeat the match with the
		// whole message.
		matched = 0
		if !e.match(msg, take) {
			m.Dynamic = true
			return nil
		}

		switch to := e.alternate; {
		case matched > 0 || to.Exchange == "" || (msg.System && e.Name == kernel.ExchangeTopic):
		case to.Author == kernel.Unrestricted || msg.Sender == nil:
			if t.enter(m, to.Exchange, msg) {
				m.Trace.addAlternate(e.Name, to.Exchange)
			}
		case !msg.readableBy(to.Tenant, Author{Owner: to.Author}, e.Name):
			m.addWithheld(Withheld{Source: e.Name, Destination: to.Exchange, Author: Author{Owner: to.Author}}, msg)
		default:
			m.redirects = append(m.redirects, redirect{to.Exchange, msg.Sender.WithAuthor(to.Tenant, to.Author)})
		}
	}
	return atTopic
}

// enterRedirect queues the next of m.redirects and gives msg its sender. It returns false if none
// is left. Redirects come last, so that an author's permissions do not restrict what the message
// also reaches without the policy.
func (t *Table) enterRedirect(m *Match, msg *Message) bool {
	for len(m.work) == 0 && len(m.redirects) > 0 {
		msg.Sender = m.redirects[0].sender
		t.enter(m, m.redirects[0].exchange, msg)
		m.redirects = slices.Delete(m.redirects, 0, 1)
	}
	return len(m.work) > 0
}

// enter queues an exchange unless it was already visited. It returns false if an ACL keeps the message from it.
func (t *Table) enter(m *Match, name string, msg *Message) bool {
	if m.skipDeniedExchange(name, msg) {
		return false
	}
	if e, ok := t.exchanges.Get(name); ok && m.exchanges.add(e) {
		m.work = append(m.work, e)
	}
	return true
}

// queuesNamed adds the queues that the keys name, and the subscribers to those
// names.
func (t *Table) queuesNamed(m *Match, msg *Message) {
	for i := range msg.keys() {
		if key := msg.key(i); kernel.IsReply(key) {
			if !slices.Contains(m.Replies, key) {
				m.Replies = append(m.Replies, key)
			}
			continue
		}

		if m.skipDenied(msg.key(i), msg) {
			continue
		}

		topic, ok := t.topics.Get(msg.key(i))
		ok = ok && !msg.misses(topic)
		if ok {
			m.addTopic(topic)
		}
		switch {
		case msg.forgesSystemKey():
		case !ok:
			t.subscribers(m, msg.key(i), msg.Sender)
		case topic.Visible():
			t.subscribersOf(m, topic, msg, msg.Sender)
		}
	}
}

// Subscribers returns the MQTT subscriptions that receive a message which the sender from writes to the plain topic of
// a name.
func (t *Table) Subscribers(name string, from Sender) (m Match) {
	t.subscribers(&m, name, from)
	return m
}

// HasSubscribers reports whether from may publish to the MQTT topic of a name, and Subscribers may match anything.
func (t *Table) HasSubscribers(name string, from Sender) bool {
	stored := t.linked.Has(name) || t.hasCollectors(name)
	if (!stored && t.live.root == nil && t.inboxes.exact.root == nil) || kernel.HasWildcard(name) || kernel.IsSystem(name) {
		return false
	}
	live := t.live.exact(&filterGrammar, name)
	found := stored || live.Len() > 0 || t.inboxes.has(kernel.InboxName{Name: name, Plain: true})
	return found && (from == nil || from.MayPublish(name))
}

// subscribersOf adds the subscribers to the name of a topic that stores msg, or, for a transactional topic, leaves them
// to the topic's leader (see Match.Forward). An MQTT publish never waits for a transaction.
func (t *Table) subscribersOf(m *Match, topic *Topic, msg *Message, from Sender) {
	if !topic.Transactional || msg.name != "" || m.Trace != nil || !t.HasSubscribers(topic.Name, from) {
		t.subscribers(m, topic.Name, from)
	} else {
		m.Forward = append(m.Forward, topic.ID)
	}
}

// subscribers adds the subscriptions to exactly name whose users may read the
// plain topic of that name, if from may publish to the MQTT topic.
func (t *Table) subscribers(m *Match, name string, from Sender) {
	if m.Trace != nil {
		t.traceSubscribers(m.Trace, name, from)
	}
	t.addCollectors(m, name, kernel.Plain)
	if !t.HasSubscribers(name, from) {
		return
	}

	m.Trace.addName(name, true)
	t.addCollectors(m, name, kernel.Linked)
	if linked, ok := t.linked.Get(name); ok {
		m.addTopic(linked)
	}
	t.addInboxes(m, kernel.InboxName{Name: name, Plain: true})
	live := t.live.exact(&filterGrammar, name)
	live.Each(func(s *Subscription) {
		if s.Plain != nil {
			s = s.Plain
		}
		if (s.MayRead == nil || s.MayRead(name)) && m.live.add(s) {
			m.Live = append(m.Live, s)
		}
	})
}

// addTopic adds a topic and reports whether it is new to the match.
func (m *Match) addTopic(topic *Topic) bool {
	if !m.topics.add(topic) {
		return false
	}
	m.Topics = append(m.Topics, topic)
	return true
}

// addSubscriptions adds all subscriptions that match an MQTT topic name. several is set if it is called for more than
// one name. Only then can a subscription match twice, so only then are the additions recorded in m's sets.
func (t *Table) addSubscriptions(m *Match, name string, several bool) {
	m.Trace.addName(name, false)
	if topic, ok := t.linked.Get(name); ok {
		m.addTopic(topic)
	}
	t.addInboxes(m, kernel.InboxName{Name: name})
	t.filters.match(&filterGrammar, name, func(topic *Topic) {
		if !several || m.topics.add(topic) {
			m.Topics = append(m.Topics, topic)
		}
	})
	t.collectors.match(&filterGrammar, name, func(topic *Topic) { m.addTopic(topic) })
	t.live.match(&filterGrammar, name, func(s *Subscription) {
		if (several && m.live.add(s)) || (!several && !m.live.has(s)) {
			m.Live = append(m.Live, s)
		}
	})
	t.watches.match(&filterGrammar, name, func(s *Subscription) {
		if !several || m.live.add(s) {
			m.Watches = append(m.Watches, s)
		}
	})
}

// set uses linear search while it is small. The zero value is empty.
type set[T comparable] struct {
	list []T
	seen map[T]struct{} // all of list, once that is long
}

// add reports whether v was not there yet.
func (s *set[T]) add(v T) bool {
	if s.has(v) {
		return false
	}

	s.list = append(s.list, v)
	if len(s.list) == manyNodes {
		if s.seen == nil {
			s.seen = make(map[T]struct{}, 4*manyNodes)
		}
		for _, o := range s.list {
			s.seen[o] = struct{}{}
		}
	} else if len(s.list) > manyNodes {
		s.seen[v] = struct{}{}
	}
	return true
}

func (s *set[T]) has(v T) bool {
	if len(s.list) >= manyNodes {
		_, ok := s.seen[v]
		return ok
	}
	for _, o := range s.list {
		if o == v {
			return true
		}
	}
	return false
}

func (s *set[T]) reset() {
	clear(s.list)
	s.list = s.list[:0]
	clear(s.seen)
}
