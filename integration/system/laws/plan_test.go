package laws

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
)

// A step is one action of a client or an administrator. A plan stays valid when any of its steps are
// removed: a step is skipped if an object that it needs is missing, and has no effect if it fails.
type step struct {
	id      int // position in the plan as it was drawn
	feature string
	isAdded bool     // it belongs to the plan's addition
	node    int      // index of the node that it concerns
	command string   // does the same in a shell, or says in a comment what happens
	needs   []string // users, exchanges, destinations and clients

	isCommand bool    // it runs the command trivium
	traffic   traffic // of a command

	act    func(*run, *step) outcome
	effect func(*installation) // records a successful step; may be nil
}

// A plan is a list of steps for a new broker.
type plan struct {
	seed   uint64
	nodes  int
	limits limits
	binary string   // of the broker; empty selects the default
	args   []string // further arguments of each node
	steps  []*step

	// A busy plan has every feature, and its clients work while the steps are taken. A calm plan waits for rest after each
	// step, so that two runs of it can be compared: one with its addition, and one without.
	isBusy   bool
	addition addition
}

// withoutAddition returns the plan that the law of no interference compares p with.
func (p plan) withoutAddition() plan {
	p.steps = slices.DeleteFunc(slices.Clone(p.steps), func(s *step) bool { return s.isAdded })
	return p
}

// script returns the commands of the plan, each after the ID of its step.
func (p plan) script() string {
	var b strings.Builder
	fmt.Fprintf(&b, "# on a new broker of %d node(s)\n", p.nodes)
	fmt.Fprintf(&b, "# started with %s\n", strings.Join(append(p.limits.args(), p.args...), " "))
	for _, s := range p.steps {
		fmt.Fprintf(&b, "%4d  %s", s.id, s.command)
		if s.isAdded {
			b.WriteString("  # the added " + string(p.addition))
		}
		if p.nodes > 1 {
			fmt.Fprint(&b, "  # node ", s.node%p.nodes)
		}
		b.WriteString("\n")
		for _, during := range s.traffic.publications {
			fmt.Fprintf(&b, "      # meanwhile, repeatedly: %s\n", during.command("tN"))
		}
	}
	return b.String()
}

// A feature draws steps of one kind.
type feature struct {
	name   string
	weight int // relative frequency
	draw   func(*generator)

	only         addition // if set, its steps are that addition
	isBusy       bool     // only a busy plan has it, because its results depend on timing
	isEssential  bool     // no plan leaves it out
	isChange     bool     // publishers repeat their messages after it
	hasTraffic   bool     // one of them may also publish during it
	isDefinition bool     // it creates only what an export of the definitions has
}

// A generator draws a plan. It assumes that every step succeeds.
type generator struct {
	*rand.Rand
	*installation
	plan    plan
	avoid   []knownFault
	current feature
	serial  int

	published   []publication      // the latest is the last
	chances     map[string]float64 // see often
	maxPadding  int                // of a message. Byte limits are multiples of it
	isSettingUp bool               // no client may connect yet
}

// The number of features that are drawn after the basic ones.
const (
	calmDraws  = 50
	setUpDraws = 10
	busyDraws  = 70
	batchDraws = 4
)

// nodesOf returns the size of a seed's cluster.
func nodesOf(seed uint64) int {
	if seed%4 == 0 {
		return cmp.Or(*nodeCount, 3)
	}
	return cmp.Or(*nodeCount, 1)
}

func newGenerator(seed uint64, isBusy bool) *generator {
	stream := uint64(0)
	if isBusy {
		stream = 1
	}

	g := &generator{
		Rand:         rand.New(rand.NewPCG(seed, stream)),
		installation: newInstallation(),
		plan:         plan{seed: seed, nodes: nodesOf(seed), isBusy: isBusy},
		avoid:        avoidedFaults(),
		chances:      map[string]float64{},
		isSettingUp:  true,
	}

	g.plan.limits = drawLimits(rand.New(rand.NewPCG(seed, limitStream)), flowLimits)
	g.maxPadding = pick(g, 50, 50, 50, 5000, 150_000) // the last needs several AMQP frames

	for _, name := range basicFeatures {
		g.use(features[slices.IndexFunc(features, func(f feature) bool { return f.name == name })])
	}
	return g
}

// calmPlan returns the plan of a seed for the law of no interference. Only some seeds run it; see hasCalmPlan.
func calmPlan(seed uint64) plan {
	g := newGenerator(seed, false)
	g.isSettingUp = false
	kinds := []addition{viewer, reader, secondTenant, unusedRule, viewer}
	g.plan.addition = cmp.Or(addition(*onlyAdd), kinds[seed/calmInterval%uint64(len(kinds))])

	urn := g.urn(slices.Concat(features, additions), func(f feature) bool {
		return !f.isBusy && (f.only == "" || f.only == g.plan.addition)
	})
	g.drawFrom(urn, calmDraws)
	g.use(ending)
	return g.plan
}

// busyPlan returns the plan of a seed for the other laws.
func busyPlan(seed uint64) plan {
	g := newGenerator(seed, true)
	urn := g.urn(features, func(feature) bool { return true })

	definitions := slices.DeleteFunc(slices.Clone(urn), func(f feature) bool { return !f.isDefinition })
	g.drawFrom(definitions, setUpDraws)
	g.use(deniedObjects)
	if g.oneIn(4) {
		g.use(feature{name: "relocation", draw: (*generator).relocate})
	}

	g.isSettingUp = false
	g.drawFrom(urn, busyDraws)
	g.drawFrom(g.urn(batches, func(feature) bool { return true }), batchDraws)
	g.use(reconfigurations[(seed+seed/4)%uint64(len(reconfigurations))]) // in turn, also among the seeds with three nodes
	if snapshotsEarly(seed) {
		g.plan.args = []string{"--storage-flush-size", smallFlushSize}
		g.use(restartFromSnapshot)
		g.use(stuckMessage)
	}
	if hasLargeMessages(seed) {
		g.use(largeMessages)
	}
	for _, f := range outages {
		g.use(f)
	}
	g.use(ending)
	return g.plan
}

// urn returns the features of a plan, each as often as its weight says. Each plan leaves some features out, so that the
// others meet more often and explain less (swarm testing).
func (g *generator) urn(from []feature, suits func(feature) bool) (urn []feature) {
	for _, f := range from {
		if suits(f) && (f.isEssential || f.only != "" || g.IntN(5) < 3) {
			urn = append(urn, slices.Repeat([]feature{f}, f.weight)...)
		}
	}
	return urn
}

func (g *generator) drawFrom(urn []feature, count int) {
	for range count {
		if f := pick(g, urn...); f.isChange {
			g.change(f)
		} else {
			g.use(f)
		}
	}
}

func (g *generator) use(f feature) {
	g.current = f
	f.draw(g)
}

// often draws whether an object gets an option. Each plan has a chance of its own for each option, which may be 0.
func (g *generator) often(option string) bool {
	if _, ok := g.chances[option]; !ok {
		g.chances[option] = pick(g, 0, 0.3, 0.3, 0.7)
	}
	return g.Float64() < g.chances[option]
}

// add appends a step to the plan, unless it lacks an object or shows a known fault.
func (g *generator) add(s step) {
	s.id = len(g.plan.steps) + 1
	s.feature = g.current.name
	s.node = g.IntN(3)
	s.isAdded = g.current.only != ""

	known := slices.ContainsFunc(g.avoid, func(f knownFault) bool { return matches(f.steps, s.command) })
	if known || !g.has(s.needs) {
		return
	}
	g.plan.steps = append(g.plan.steps, &s)
	g.now = s.id

	// The other run lacks an added step, so its steps must not depend on one.
	if s.effect != nil && !s.isAdded {
		s.effect(g.installation)
	}
}

// rest adds a step that waits until the broker has done all that it can.
func (g *generator) rest() {
	g.add(step{command: "# wait for rest", act: (*run).rest})
}

// admin adds a step that runs the command trivium.
func (g *generator) admin(line string, effect func(*installation), needs ...string) {
	s := adminStep(line)
	s.needs = needs
	s.effect = effect
	g.add(s)
}

// adminStep returns a step that runs the command trivium. The words of line are separated by single spaces.
func adminStep(line string) step {
	args := strings.Split(line, " ")
	return step{command: shell("trivium", args...), isCommand: true, act: func(r *run, s *step) outcome { return r.command(s, args) }}
}

// name returns a new name.
func (g *generator) name(prefix string) string {
	g.serial++
	return fmt.Sprint(prefix, g.serial)
}

// some returns the name of an existing object that begins with one of the prefixes. A repeated prefix is more likely.
// If there is no such object, some returns a name that does not exist, so that add drops the step.
func (g *generator) some(prefixes ...string) string {
	var names []string
	for _, prefix := range prefixes {
		for _, name := range g.names {
			if strings.HasPrefix(name, prefix) {
				names = append(names, name)
			}
		}
	}

	if len(names) == 0 {
		return "missing"
	}
	return pick(g, names...)
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func pick[T any](g *generator, from ...T) T { return oneOf(g.Rand, from...) }

// matches reports whether a regular expression is not empty and matches a text.
func matches(expression, text string) bool {
	return expression != "" && regexp.MustCompile(expression).MatchString(text)
}

var plainWord = regexp.MustCompile(`^[\w./:=,@%+-]+$`)

// shell returns a command line with its arguments quoted.
func shell(program string, args ...string) string {
	words := []string{program}
	for _, arg := range args {
		if !plainWord.MatchString(arg) {
			arg = "'" + arg + "'"
		}
		words = append(words, arg)
	}
	return strings.Join(words, " ")
}

// curl returns the command line of a request to the HTTP API.
func curl(user, path, body string) string {
	args := []string{"-u", user + ":" + password(user), "http://localhost:15672/api/" + path}
	if body != "" {
		args = append(args, "-d", body)
	}
	return shell("curl", args...)
}

// admin is the administrator, which every broker has.
const admin = "guest"

func password(user string) string {
	if user == admin {
		return admin
	}
	return "secret"
}

// as returns the flags with which a command logs in.
func as(user string) string {
	if user == admin {
		return ""
	}
	return " --user " + user + " --password " + password(user)
}
