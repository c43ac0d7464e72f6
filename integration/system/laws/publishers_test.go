package laws

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// A protocol is named as in `trivium pub`, except for MQTT 3.1.1 and STOMP.
type protocol string

const (
	amqp091 protocol = "amqp"
	amqp10  protocol = "amqp10"
	mqtt5   protocol = "mqtt"
	mqtt3   protocol = "mqtt3"
	kafka   protocol = "kafka"
	stomp   protocol = "stomp"
	httpAPI protocol = "http"
)

func (p protocol) isMQTT() bool { return p == mqtt5 || p == mqtt3 }

// A manner says how a client makes sure of a publish, or takes it back.
type manner string

const (
	plainly    manner = ""
	overHTTP   manner = "over HTTP" // with the route for the destinations of the protocol
	idempotent manner = "idempotent"
	committed  manner = "in a transaction"
	aborted    manner = "in a transaction that is aborted"
	twice      manner = "twice, with one deduplication ID"
	resent     manner = "again on a new connection, before PUBREL"
	asWill     manner = "as a will"
)

// publishDelay is the delay of each message for the delayed exchange.
const publishDelay = 300 * time.Millisecond

// A schedule says how a publisher asks for a later delivery.
type schedule string

const (
	unscheduled schedule = ""
	byHeader    schedule = "with x-opt-delivery-time" // for quorum queues, after publishDelay
	byTopic     schedule = "under $delayed"           // for all destinations, after a second
)

const deliveryTimeHeader = "x-opt-delivery-time"

// A publication says who publishes where, and how. Equal publications use the same connection.
type publication struct {
	node     int
	user     string
	protocol protocol
	manner   manner
	to       address

	count    int // of the messages that it sends before it waits for an answer
	padding  int // bytes
	qos      byte
	retain   bool
	ttl      int // milliseconds; 0 is none. MQTT rounds up to a second
	priority uint8
	schedule schedule
}

// publication draws a publication, often one that a client has made before.
func (g *generator) publication() publication {
	if len(g.published) > 0 && g.oneIn(4) {
		return pick(g, g.published...)
	}

	// Most publications should reach something.
	var to address
	for range 3 {
		to = g.address()
		if len(g.possible(to, since(g.now+1))) > 0 {
			break
		}
	}
	return g.publicationTo(to)
}

func (g *generator) address() address {
	switch g.IntN(8) {
	case 0, 1:
		return address{mqttExchange, pick(g, sensorKeys...)}
	case 2:
		return address{mqttExchange, pick(g, slices.Concat(sensorKeys, commandKeys)...)}
	case 3, 4:
		return address{g.some(events, front, later, orders), pick(g, eventKeys...)}
	case 5:
		return address{key: g.some("history", remoteSourcePrefix)}
	}
	return address{key: g.some("jobs", "jobs", "store", remoteSourcePrefix+"-queue")}
}

// publicationTo draws a client that can publish to an address.
func (g *generator) publicationTo(to address) publication {
	p := publication{node: g.IntN(3), user: g.some("backend", admin), to: to, count: 1, qos: 1}
	switch {
	case strings.HasPrefix(to.key, remoteSourcePrefix+"-feed"):
		p.protocol = mqtt5
	case strings.HasPrefix(to.key, remoteSourcePrefix+"-topic"): // a Kafka client would be sent to the link
		p.protocol, p.manner = kafka, overHTTP
	case isRemote(to.key):
		p.protocol = amqp091
	case strings.HasPrefix(to.key, "history"):
		p.protocol = kafka
	case to.exchange == "":
		p.protocol = pick(g, amqp091, amqp091, amqp10, httpAPI, kafka, kafka, mqtt5)
	case to.exchange == mqttExchange:
		p.protocol = pick(g, amqp091, amqp10, httpAPI, mqtt5, mqtt5, mqtt3)
	default:
		p.protocol = pick(g, amqp091, amqp091, amqp10, httpAPI)
	}

	if p.protocol.isMQTT() {
		p.qos = pick[byte](g, 1, 2)
	}
	if p.protocol.isMQTT() && to.exchange == mqttExchange {
		p.user = g.some("backend", "device")
		p.retain = g.oneIn(3)
	}

	if isRemote(to.key) {
		p.user = admin
		return p
	}

	needsHeaders := to.exchange == later || to.exchange == front
	if p.protocol != httpAPI && !needsHeaders && g.oneIn(6) {
		p.manner = overHTTP
	}
	if g.plan.isBusy {
		g.vary(&p)
	}
	if p.fitsSTOMP() {
		p.protocol = stomp
	}
	return p
}

// vary draws the options of a publication whose effects depend on timing.
func (g *generator) vary(p *publication) {
	if g.oneIn(2) {
		p.padding = g.IntN(g.maxPadding)
	}
	if p.manner != plainly || p.protocol == httpAPI || p.retain {
		return
	}

	manners := map[protocol][]manner{
		amqp091: {committed, aborted},
		kafka:   {idempotent, idempotent, committed, committed, aborted},
	}[p.protocol]

	if p.qos == 2 {
		manners = append(manners, resent)
	}
	if p.to.exchange == "" && (p.protocol == amqp091 || p.protocol == mqtt5) {
		manners = append(manners, twice)
	}
	if len(manners) > 0 && g.oneIn(2) {
		p.manner = pick(g, manners...)
	}

	if p.manner != resent && p.manner != twice && g.oneIn(3) {
		p.count = 2 + g.IntN(4)
	}
	if p.protocol != kafka && p.protocol != mqtt3 && g.often("message TTLs") {
		p.ttl = pick(g, shortTTL, longTTL, longTTL)
	}
	if p.protocol == amqp091 && g.often("priorities") {
		p.priority = pick[uint8](g, 1, 9)
	}
	if p.padding%4 == 1 { // it is random, and a draw of its own would change the plans that find the planted faults
		p.schedule = p.possibleSchedule()
	}
}

// possibleSchedule returns how a publication can ask for a later delivery.
func (p publication) possibleSchedule() schedule {
	switch {
	case p.protocol.isMQTT() && p.to.exchange == mqttExchange:
		return byTopic
	case p.protocol == kafka, p.protocol == mqtt3, p.manner == resent, p.to.exchange == later:
		return unscheduled
	}
	return byHeader
}

// mqttTopic returns the topic name in the PUBLISH packet of a message.
func (m *message) mqttTopic() string {
	if m.schedule == byTopic {
		return "$delayed/1/" + m.to.key
	}
	return m.to.key
}

func (m *message) deliveryTime() int64 { return m.sent.Add(publishDelay).UnixMilli() }

// publish adds a step that publishes, and remembers the publication.
func (g *generator) publish(p publication) {
	if g.isSettingUp || !g.has(p.needs()) {
		return
	}

	id := g.name("m")
	g.add(step{
		command: p.command(id),
		needs:   p.needs(),
		act:     func(r *run, _ *step) outcome { return r.publish(r.clients, p, id) },
	})
	g.published = append(slices.DeleteFunc(g.published, func(other publication) bool { return other == p }), p)
}

// maxRepeats is the number of publications that are repeated because a change concerns them.
const maxRepeats = 3

// change draws a feature that changes the installation. The open publishers then repeat what they have sent before,
// because the broker may have cached the route, limit or permission that they used. Those whom the change concerns
// go first, and the latest publisher always follows.
func (g *generator) change(f feature) {
	before, steps := g.now, len(g.plan.steps)
	g.use(f)
	if len(g.plan.steps) == steps || len(g.published) == 0 {
		return
	}

	var repeats []publication
	for _, p := range slices.Backward(g.published) {
		if len(repeats) < maxRepeats && g.isConcerned(p, before) {
			repeats = append(repeats, p)
		}
	}

	if latest := g.published[len(g.published)-1]; !slices.Contains(repeats, latest) {
		repeats = append(repeats, latest)
	}

	if f.hasTraffic && g.plan.isBusy && g.often("traffic") {
		g.addTraffic(steps, traffic{publications: repeats[:1], rounds: 6})
	}

	g.current = feature{name: "repetition"}
	for _, p := range repeats {
		g.publish(p)
	}
}

// isConcerned reports whether the steps after the given one have changed where a publication leads, or what happens there.
func (in *installation) isConcerned(p publication, before int) bool {
	changed := since(before + 1)
	targets := in.possible(p.to, since(in.now+1))
	isNew := func(d *destination) bool {
		return len(d.during(period{before, forever})) > 1 || (d.onward != nil && d.onward.created > before)
	}
	isDenied := func(d *denial) bool {
		return d.user == p.user && (d.life.from > before || !d.applies() && d.life.to > before)
	}

	return !slices.Equal(targets, in.certain(p.to, changed)) || !slices.Equal(targets, in.possible(p.to, changed)) ||
		slices.ContainsFunc(targets, isNew) || slices.ContainsFunc(in.denials, isDenied) || changed.hasAny(in.restarts)
}

// burstSize is the number of times that a burst publishes.
const burstSize = 15

// burst returns a step that publishes on a connection of its own, while the following steps are taken.
func (p publication) burst(prefix string) step {
	command := fmt.Sprintf("%s  # %d times, in the background", p.command(prefix+"-N"), burstSize)
	return step{
		command: command,
		needs:   p.needs(),
		act: func(r *run, _ *step) outcome {
			at := r.addressOf(p.to.key, p.node)
			r.bursts.Go(func() {
				own := &clients{ctx: r.ctx}
				defer own.close()
				for i := 1; i <= burstSize && r.ctx.Err() == nil; i++ {
					r.publishAt(at, own, p, fmt.Sprint(prefix, "-", i))
				}
			})
			return outcome{answer: accepted}
		},
	}
}

func (p publication) needs() []string { return []string{p.user, p.to.object()} }

// command returns a command that publishes a message. A comment has what the command cannot do.
func (p publication) command(id string) string {
	line := "pub -p " + string(p.protocol)
	if p.protocol.isMQTT() || p.to.exchange == "" {
		line += " " + p.to.key
	} else {
		line += " --exchange " + p.to.exchange + " " + p.to.routingKey()
	}

	line += " " + id + as(p.user)
	if p.retain {
		line += " --retain"
	}

	notes := []string{fmt.Sprint("connection ", p.node)}
	note := func(applies bool, text ...any) {
		if applies {
			notes = append(notes, fmt.Sprint(text...))
		}
	}

	note(p.manner != plainly, p.manner)
	note(p.count > 1, p.count, " messages")
	note(p.qos == 2, "QoS 2")
	note(p.padding > 0, p.padding, " more bytes")
	note(p.ttl > 0, "TTL ", p.ttl, " ms")
	note(p.schedule != unscheduled, p.schedule)
	note(p.priority > 0, "priority ", p.priority)
	return shell("trivium", strings.Split(line, " ")...) + "  # " + strings.Join(notes, ", ")
}

// headers returns the AMQP headers of a message: its own, and those that its exchange and its manner need.
func (m *message) headers() map[string]any {
	headers := map[string]any{}
	if label := m.properties()[labelHeader]; label != "" {
		headers[labelHeader] = label

		// The encodings of these values are not text, which a Kafka consumer must not notice.
		if m.protocol == amqp091 || m.protocol == amqp10 {
			headers["number"] = int64(128)
			headers["void"] = nil
		}
	}

	switch m.to.exchange {
	case front:
		headers[keyHeader] = m.to.key
	case later:
		headers["x-delay"] = publishDelay.Milliseconds()
	}

	if m.manner == twice {
		headers[deduplicationHeader] = m.id
	}
	if m.schedule == byHeader {
		headers[deliveryTimeHeader] = m.deliveryTime()
	}
	return headers
}

const deduplicationHeader = "x-deduplication-id"

// A publisher is an open connection.
type publisher interface {
	// publish sends messages of one publication, and sets the outcome of each. It returns an error if the connection has
	// become unusable, which is the outcome of the messages that have none.
	publish(ctx context.Context, messages []*message) error
}

// publish sends the messages of a publication, waits for the answers, and records them. It returns the last outcome.
func (r *run) publish(c *clients, p publication, id string) outcome {
	return r.publishAt(r.addressOf(p.to.key, p.node), c, p, id)
}

func (r *run) publishAt(at harness.Addresses, c *clients, p publication, id string) outcome {
	from := r.journal.now()
	messages := make([]*message, p.count)
	for i := range messages {
		messages[i] = &message{publication: p, id: id, sent: time.Now(), order: since(r.journal.tick())}
		if p.count > 1 {
			messages[i].id = fmt.Sprint(id, ".", i+1)
		}
	}

	connected := c.send(at, messages, from)
	if p.manner == twice {
		first := messages[0].outcome
		c.send(at, messages, from)
		if first.answer == accepted || messages[0].answer == refused {
			messages[0].outcome = first
		}
	}

	during, answered := period{from, r.journal.now()}, r.journal.tick()
	for i, m := range messages {
		m.connected = connected
		m.during = during
		m.order.to = answered

		// One connection keeps its order. A Kafka producer that is not idempotent may change it when it tries again.
		if i+1 < len(messages) && (p.protocol != kafka || p.manner != plainly) {
			m.order.to = messages[i+1].order.from - 1
		}
		// Without an answer, the message may still be stored later. A delayed one is routed when it is due.
		if m.answer == unknown || p.to.exchange == later || p.schedule != unscheduled {
			m.during.to = forever
		}
	}

	r.journal.record(messages...)
	return messages[len(messages)-1].outcome
}

// send publishes on the connection of a publication, and returns the step at which that connection was opened.
func (c *clients) send(at harness.Addresses, messages []*message, now int) (connected int) {
	ctx, cancel := context.WithTimeout(c.ctx, harness.Timeout)
	defer cancel()
	for _, m := range messages {
		m.outcome = outcome{}
	}

	p := messages[0].publication
	l := login{at: at, user: p.user, protocol: p.protocol}
	switch p.manner {
	case overHTTP:
		l.protocol = httpAPI
	case committed, aborted:
		l.mode = committed
	case idempotent:
		l.mode = idempotent
	}

	conn, err := c.connect(ctx, l, now)
	if err != nil {
		setOutcomes(messages, outcome{unknown, err})
		return now
	}

	for _, m := range messages {
		m.connection = conn
	}
	if err := conn.publish(ctx, messages); err != nil {
		setOutcomes(messages, outcome{unknown, err})
		c.drop(l)
	}
	return conn.opened
}

// setOutcomes gives an outcome to the messages that have none.
func setOutcomes(messages []*message, o outcome) {
	for _, m := range messages {
		if m.answer == "" {
			m.outcome = o
		}
	}
}

func isTimeout(err error) bool {
	netErr, ok := errors.AsType[net.Error](err) // which includes the end of a context
	return ok && netErr.Timeout()
}
