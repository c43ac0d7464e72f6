package closing

import "slices"

// end is a way in which a consumer ends, and a column of the table.
type end struct {
	name string
	// reason is a regular expression for what ends the consumers. It keeps a cell from passing after another end.
	reason string
	// exclude returns why the end does not apply to a way to consume, or "". It may be nil.
	exclude func(way) string

	// prepare runs before the client connects, trigger while it gets messages, and restore after it has answered. Each may be nil.
	prepare, trigger, restore func(*cell)

	queueArguments object
	isSpread       bool // the queue's topic has partitions in several data groups
	hasStandby     bool // a second consumer waits for the role of the single active consumer
	usesToken      bool // the client logs in with a token that is about to expire
	isBusy         bool // the client stops reading, so that the end finds its buffers full
	isAlarm        bool // a disk alarm begins before the client connects
	isStop         bool // the client's node stops
	isDeferred     bool // the client ends the consumer, and gets no answer before restore
}

// What the protocols say when the broker closes a connection. MQTT 3 says nothing.
const (
	endOfStream = `|ended: EOF`
	forced      = `(?i)forced|DISCONNECT`
)

var operatorsClose = end{name: "an operator's close", reason: forced + endOfStream, trigger: closeConnection}

// endsOfAClient lists the columns that affect only their own clients. Those that wait for a timer come first.
var endsOfAClient = []end{
	{name: "an expired token", reason: `(?i)expired|DISCONNECT 0x87` + endOfStream, usesToken: true},
	{
		name:           "a consumer timeout",
		reason:         `(?i)time|released|DISCONNECT` + endOfStream,
		queueArguments: object{"x-consumer-timeout": 500},
		exclude:        func(w way) string { return unless(w.hasAcks(), "a consumer without acks holds no message") },
	},
	operatorsClose,
	{name: "an operator's close of a busy client", reason: operatorsClose.reason, trigger: closeConnection, isBusy: true},
	{name: "an operator's close with several data groups", reason: operatorsClose.reason, trigger: closeConnection, isSpread: true},
	{
		name:       "an operator's close with a standby",
		reason:     operatorsClose.reason,
		trigger:    closeConnection,
		hasStandby: true,
		// Without a delivery limit, the messages that the client holds return too, and the standby must get them first.
		queueArguments: object{"x-single-active-consumer": true, "x-delivery-limit": -1},
		exclude:        func(w way) string { return unless(w.acks != byGet, "basic.get is no single active consumer") },
	},
	{
		name:    "a deleted user",
		reason:  forced + `|refused|unauthorized|cancel` + endOfStream,
		trigger: func(c *cell) { c.api().Must(c.t, "DELETE", "users/"+c.user, nil) },
	},
	{
		name:    "a revoked permission",
		reason:  `(?i)cancel|refused|unauthorized|DISCONNECT 0x87` + endOfStream,
		trigger: func(c *cell) { c.permit("") },
	},
	{
		// STOMP and MQTT have no channels, so their errors close the connection. In AMQP 1.0, the error ends the session.
		name:    "a channel error",
		reason:  `(?i)not_found|unattached-handle|DISCONNECT` + endOfStream,
		trigger: func(c *cell) { c.client.send(c.client.mistake()) },
	},
	{
		name:    "the client's cancel",
		reason:  `cancel-ok|UNSUBSCRIBE|detach|UNSUBACK`,
		trigger: func(c *cell) { c.client.send(c.client.cancel()) },
		exclude: func(w way) string { return unless(w.acks != byGet, "basic.get has no consumer to cancel") },
	},
}

var alarm = end{
	name:    "an alarm",
	reason:  `blocked_buffer|DISCONNECT 0x89` + endOfStream,
	isAlarm: true,
	trigger: func(c *cell) {
		if _, isMQTT := c.client.protocol.(*mqtt); isMQTT {
			c.useUpMemoryOfWaitingPublishers()
		}
		c.client.send(c.client.overflow())
	},
	exclude: func(w way) string {
		isOnlyBlocked := w.acks == byGet || w.name == stompWithoutAcks.name
		return unless(!isOnlyBlocked, "an alarm blocks this client and does not close it")
	},
}

// endsOfANode lists the columns that affect all clients of a node.
var endsOfANode = []end{
	alarm,
	{
		// A library discards what arrives after its own close, and cannot tell what was already on its way. So here the queue
		// is paused until the broker has had the close, and all messages must stay.
		name:       "the client's close during an alarm",
		isAlarm:    true,
		isDeferred: true,
		prepare:    func(c *cell) { c.api().Must(c.t, "POST", c.queuePath()+"/pause", nil) },
		trigger: func(c *cell) {
			c.client.stopListening()
			c.client.send(slices.Concat(c.client.publish(), c.client.disconnect()))
			pause()
			c.api().Must(c.t, "POST", c.queuePath()+"/resume", nil)
		},
	},
	{
		name:    "a graceful stop",
		reason:  forced + endOfStream,
		isStop:  true,
		isBusy:  true, // a node that stops takes no publishes, so the backlog must last
		trigger: func(c *cell) { c.column.once(c.in.beginStop) },
		restore: func(c *cell) { c.column.once(func() { c.in.finishStop(c.t) }) },
	},
}

func closeConnection(c *cell) { c.api().Must(c.t, "DELETE", "connections/username/"+c.user, nil) }

// unless returns reason if a cell does not apply, and "" otherwise.
func unless(applies bool, reason string) string {
	if applies {
		return ""
	}
	return reason
}
