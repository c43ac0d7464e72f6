package laws

import (
	"github.com/trivium-mq/trivium/integration/support/harness"
)

// drawRestart stops or kills a node, and starts it again. In a busy plan, clients are often in the middle of their work.
func drawRestart(g *generator) {
	kill := g.plan.isBusy && g.oneIn(2)
	if g.plan.isBusy && g.oneIn(2) {
		g.add(g.publication().burst(g.name("b")))
		g.publish(g.publication())
	}

	command := "# stop the node and start it again"
	if kill {
		command = "# kill -9 the node and start it again"
	}
	g.add(step{
		command: command,
		act:     func(r *run, s *step) outcome { return r.restart(r.node(s.node), kill) },
		effect: func(in *installation) {
			in.restarts = append(in.restarts, in.now)
			if kill {
				in.kills = append(in.kills, in.now)
			}
		},
	})
}

// restart ends a node and starts it again. Consumers connect again by themselves.
func (r *run) restart(n *harness.Node, kill bool) outcome {
	if kill {
		n.Kill()
	} else {
		_, err := n.Stop()
		harness.Must(r.t, err)
	}
	r.clients.dropAll(n.Addresses)

	harness.Must(r.t, n.Run())
	harness.Must(r.t, r.cluster.WaitHealthy(3*harness.Timeout))
	return outcome{answer: accepted}
}

// exportFile is in the working directory of a run.
const exportFile = "definitions.json"

// drawImport exports the definitions and imports them again. That changes nothing, except that it restores a
// binding that was deleted in between.
func drawImport(g *generator) {
	export := g.name("export")
	g.admin("definitions export "+exportFile, creates(export))

	var deleted *link
	if l := g.someBinding(); l != nil && g.oneIn(2) {
		deleted = new(*l)
		g.unbind(*l)
	}

	g.admin("definitions import "+exportFile, func(in *installation) {
		in.interruptions = append(in.interruptions, in.now)
		if deleted != nil && in.wasExported(*deleted) {
			in.link(deleted.owner, deleted.exchange, deleted.pattern, deleted.to).isBinding = true
		}
	}, export)
}

// wasExported reports whether a binding existed before the step that precedes an import.
func (in *installation) wasExported(binding link) bool {
	for _, l := range in.links {
		same := l.exchange == binding.exchange && l.to == binding.to && l.pattern.text == binding.pattern.text
		if same && l.life.from == binding.life.from {
			return true
		}
	}
	return false
}

// relocate adds the steps that export the definitions, and import them into a new broker. The plan goes on there,
// so whatever the export has left out breaks a law. No message may have been published yet.
func (g *generator) relocate() {
	export := g.name("export")
	g.admin("definitions export "+exportFile, creates(export))
	g.add(step{
		command: "trivium definitions import " + exportFile + "  # into a new broker, which replaces the old one",
		needs:   []string{export},
		act: func(r *run, s *step) outcome {
			r.clients.close()
			for _, n := range r.cluster.Nodes {
				n.Kill()
			}
			r.startCluster(len(r.cluster.Nodes))
			clear(r.permitted)

			result := r.command(s, []string{"definitions", "import", exportFile})
			if result.err != nil {
				return verdict(broken(accounting, "an export cannot be imported", "%v", result.err))
			}
			return result
		},
	})
}
