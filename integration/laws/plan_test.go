package laws

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
)

// A part says in which runs of a plan a step is taken.
type part string

const (
	plain  part = "plain"      // in all runs
	added  part = "added"      // in the run with the addition
	loaded part = "under load" // in the run that does not wait for rest, and is compared with no other
)

// An addition is what the second law adds to a plan.
type addition string

const (
	viewer       addition = "viewer"
	reader       addition = "reader"
	unusedRule   addition = "rule"
	secondTenant addition = "tenant"
)

// A step is one action of a client or an administrator. A plan stays valid when any of its steps are
// removed: a step is skipped if an object that it needs is missing, and has no effect if it fails.
type step struct {
	id      int // position in the plan as it was drawn
	feature string
	part    part
	node    int      // index of the node that the client connects to
	command string   // does the same in a shell
	needs   []string // users, exchanges and destinations

	act    func(*run, *step) outcome
	effect func(*installation) // records a successful step; may be nil
}

// A plan is a list of steps for a new broker.
type plan struct {
	nodes    int
	addition addition
	steps    []*step
}

// script returns the commands of a run.
func (p plan) script(with part) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# on a new broker of %d node(s)\n", p.nodes)
	for _, s := range p.steps {
		if s.part != plain && s.part != with {
			continue
		}

		var notes []string
		if s.part == added {
			notes = append(notes, "the added "+string(p.addition))
		}
		if p.nodes > 1 {
			notes = append(notes, fmt.Sprint("at node ", s.node%p.nodes+1))
		}
		b.WriteString(s.command)
		if len(notes) > 0 {
			b.WriteString("  # " + strings.Join(notes, ", "))
		}
		b.WriteString("\n")
	}
	return b.String()
}

// A feature draws steps of one kind.
type feature struct {
	name   string
	weight int      // relative frequency
	only   addition // if set, its steps are that addition
	loaded bool     // its steps are taken only under load, because their results depend on timing
	draw   func(*generator)
}

// A generator draws a plan. It assumes that every step succeeds.
type generator struct {
	*rand.Rand
	*installation
	plan    plan
	avoid   []knownFault
	current feature
	serial  int
}

// drawsPerPlan is the number of features that are drawn after the basic ones.
const drawsPerPlan = 70

// generate returns the plan of a seed.
func generate(seed uint64) plan { return draw(seed, avoidedFaults()) }

// draw returns a plan without the steps that show the given faults.
func draw(seed uint64, avoid []knownFault) plan {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), installation: newInstallation(), avoid: avoid}
	g.plan.addition = cmp.Or(addition(*onlyAdd), pick(g, viewer, viewer, secondTenant, reader, unusedRule, reader))
	g.plan.nodes = *nodeCount
	if g.plan.nodes == 0 {
		g.plan.nodes = 1
		if seed%4 == 0 {
			g.plan.nodes = 3
		}
	}

	for _, name := range basicFeatures {
		g.use(features[slices.IndexFunc(features, func(f feature) bool { return f.name == name })])
	}

	// Each plan leaves some features out, so that the others meet more often (swarm testing).
	var urn []feature
	for _, f := range features {
		applies := f.only == "" || f.only == g.plan.addition
		if applies && (f.name == "publish" || g.IntN(4) > 0) {
			urn = append(urn, slices.Repeat([]feature{f}, f.weight)...)
		}
	}
	for range drawsPerPlan {
		g.use(pick(g, urn...))
	}
	g.use(deniedObjects)
	return g.plan
}

func (g *generator) use(f feature) {
	g.current = f
	f.draw(g)
}

// add appends a step to the plan, unless it lacks an object or shows a known fault.
func (g *generator) add(s step) {
	s.id = len(g.plan.steps) + 1
	s.feature = g.current.name
	s.node = g.IntN(3)
	switch {
	case g.current.only != "":
		s.part = added
	case g.current.loaded:
		s.part = loaded
	default:
		s.part = plain
	}

	known := slices.ContainsFunc(g.avoid, func(f knownFault) bool { return matches(f.steps, s.command) })
	if known || !g.has(s.needs) {
		return
	}
	g.plan.steps = append(g.plan.steps, &s)

	// Other runs lack this step, so theirs must not depend on it.
	if s.effect != nil && s.part == plain {
		g.now = s.id
		s.effect(g.installation)
	}
}

// admin adds a step that runs the command trivium. The words of line are separated by single spaces.
func (g *generator) admin(line string, effect func(*installation), needs ...string) {
	args := strings.Split(line, " ")
	act := func(r *run, s *step) outcome { return r.command(s, args) }
	g.add(step{command: shell("trivium", args...), needs: needs, act: act, effect: effect})
}

// name returns a new name.
func (g *generator) name(prefix string) string {
	g.serial++
	return fmt.Sprint(prefix, g.serial)
}

// some returns the name of an existing object that begins with one of the prefixes. If there is none, it
// returns a name that does not exist, so that add drops the step.
func (g *generator) some(prefixes ...string) string {
	var names []string
	for _, name := range g.names {
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return "missing"
	}
	return pick(g, names...)
}

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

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
