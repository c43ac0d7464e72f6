package laws

import (
	"slices"
	"strings"
)

// A denial is a rule that takes a right from a user of the default tenant.
type denial struct {
	user string
	rule string // as in `trivium rule deny`
	life period
}

// The rules of denials. The last two are followed by the name of a queue or topic.
const (
	writeSensorsA = "write mqtt sensors/a/#"
	readSensorsB  = "read mqtt sensors/b/#"
	writeTopic    = "write topic "
	readQueue     = "read queue "
)

// drawDenial denies something that open clients are doing, or removes a denial.
func drawDenial(g *generator) {
	if i := slices.IndexFunc(g.denials, (*denial).applies); i >= 0 && g.oneIn(2) {
		g.lift(*g.denials[i])
		return
	}

	user, rule := g.some("backend", "device"), writeSensorsA
	to := address{mqttExchange, pick(g, sensorKeys[:2]...)}
	switch g.IntN(4) {
	case 0:
		rule, to = readSensorsB, address{mqttExchange, sensorKeys[2]}
	case 1:
		to = address{key: g.some("jobs", "store", "history")}
		user, rule = "backend", writeTopic+to.key
	case 2:
		to = address{key: g.some("jobs", "store")}
		user, rule = workerUser, readQueue+to.key
	}

	if g.isDenied(user, rule, since(g.now+1), period.covers) || !g.has([]string{user, to.object()}) {
		return
	}

	// The clients that the denial concerns are connected before it.
	p := g.publicationTo(to)
	switch {
	case user == workerUser:
		c := g.queueConsumption(to.key, workerUser)
		c.habit = []disposition{accept}
		g.attach(c)
	case rule != readSensorsB:
		for p.user != user {
			p = g.publicationTo(to)
		}
	}
	g.publish(p)

	g.admin("rule deny "+user+" "+rule, func(in *installation) {
		in.denials = append(in.denials, &denial{user, rule, since(in.now)})
	}, user)
	g.publish(p)
}

func (d *denial) applies() bool { return d.life.to == forever }

// lift adds the removal of a denial.
func (g *generator) lift(d denial) {
	g.admin("rule remove "+d.user+" "+d.rule+" --effect deny", func(in *installation) {
		for _, other := range in.denials {
			if other.user == d.user && other.rule == d.rule && other.applies() {
				other.life.to = in.now
			}
		}
	}, d.user)
}

// isDenied reports whether a user had a denial. With period.covers it asks for the whole period, and with
// period.overlaps for any part of it.
func (in *installation) isDenied(user, rule string, during period, counts func(life, during period) bool) bool {
	return slices.ContainsFunc(in.denials, func(d *denial) bool {
		return d.user == user && d.rule == rule && counts(d.life, during)
	})
}

// mayNotWrite reports whether a denial of the publisher keeps a message from a destination. If d is nil, it considers
// only the denials that stop the whole publish.
func (in *installation) mayNotWrite(m *message, d *destination, counts func(life, during period) bool) bool {
	if strings.HasPrefix(m.to.key, "sensors/a/") && in.isDenied(m.user, writeSensorsA, m.during, counts) {
		return true
	}

	name := m.to.key
	if d != nil {
		name = d.topic()
	}
	return in.isDenied(m.user, writeTopic+name, m.during, counts)
}

// topic returns the name of the log that has the messages of a destination.
func (d *destination) topic() string {
	if d.log != nil {
		return d.log.name
	}
	return d.name
}

// deniedLinks counts the links from amq.topic that lead a message to a destination, and those of them whose owners may not
// read it.
func (in *installation) deniedLinks(m *message, d *destination, counts func(life, during period) bool) (denied, all int) {
	if m.to != (address{mqttExchange, "sensors/b/temp"}) {
		return 0, 0
	}

	// The rules of a session apply when a message is delivered, which may be much later.
	checked := m.during
	if d.kind == sessionKind {
		checked.to = forever
	}
	for _, l := range in.links {
		if l.matches(m.to) && l.to == d.topic() && l.life.overlaps(m.during) {
			all++
			if in.isDenied(l.owner, readSensorsB, checked, counts) {
				denied++
			}
		}
	}
	return denied, all
}

// isWithheld reports whether denials certainly keep a publish from a destination.
func (in *installation) isWithheld(m *message, d *destination) bool {
	denied, all := in.deniedLinks(m, d, period.covers)
	return (all > 0 && denied == all) || in.mayNotWrite(m, d, period.covers)
}

// mayBeWithheld reports whether denials may have kept a publish from a destination.
func (in *installation) mayBeWithheld(m *message, d *destination) bool {
	denied, _ := in.deniedLinks(m, d, period.overlaps)
	return denied > 0 || in.mayNotWrite(m, d, period.overlaps)
}
