package sites

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// cutShowsWithin is the time after which the centre must name a plant whose link has gone silent.
const cutShowsWithin = 2 * time.Minute

type object = map[string]any

// A fleet is a centre and its plants.
type fleet struct {
	t       *testing.T
	centre  *harness.Cluster
	running []*harness.Node
	plants  []*plant

	readings, invalid senders
}

// A plant is a box with its devices, its links to the nodes of the centre, and the sender of its commands.
type plant struct {
	name     string
	box      *harness.Broker
	links    []*link.Link
	devices  []*sender
	commands *sender
}

func startFleet(t *testing.T, plants int) *fleet {
	centre := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, centre.WaitHealthy(2*clustertest.RecoveryTimeout))
	f := &fleet{t: t, centre: centre, running: centre.Nodes, readings: senders{}, invalid: senders{}}

	f.trivium("rule", "allow", "--role", "plant", "write", "mqtt", "up/{username}/#")
	f.trivium("rule", "allow", "--role", "plant", "write", "mqtt", "$SYS/broker/connection/{username}/state")
	f.trivium("rule", "allow", "--role", "plant", "read", "mqtt", "down/{username}/#")
	f.trivium("queue", "create", "readings")
	f.trivium("shovel", "set", "check", "src-protocol=mqtt", "src-topic=up/#", "dest-queue=readings",
		"--where", "value is number", "--otherwise", "invalid")
	awaitShovel(t, centre.Nodes[0].API(), "check", "running")

	for i := range plants {
		f.addPlant(fmt.Sprintf("plant%02d", i))
	}
	return f
}

func (f *fleet) trivium(args ...string) {
	f.t.Helper()
	output, code := harness.Command(f.t, harness.Timeout, append(args, "--url", "http://"+f.running[0].HTTP)...)
	if code != 0 {
		f.t.Fatalf("trivium %q: got the exit code %d and %s, want success", args, code, output)
	}
}

// addPlant starts a plant with two good devices and a broken one. Each plant tries the nodes in another order.
func (f *fleet) addPlant(name string) {
	f.trivium("user", "create", name, "secret", "--roles", "plant")
	p := &plant{name: name}
	var nodes []harness.Addresses
	for i := range f.centre.Nodes {
		node := f.centre.Nodes[(len(f.plants)+i)%len(f.centre.Nodes)]
		l := link.Start(f.t)
		l.ForwardTo(node.MQTT)
		p.links, nodes = append(p.links, l), append(nodes, node.Addresses)
	}

	addDevice := func(device, value string, queue senders) {
		s := &sender{topic: "reading/" + device, name: "up/" + name + "/reading/" + device, value: value}
		p.devices, queue[s.name] = append(p.devices, s), s
	}
	addDevice("press", "93", f.readings)
	addDevice("oven.v1", "180.5", f.readings)
	addDevice("broken", `"NaN"`, f.invalid)
	p.build(f.t)

	topic := "down/" + name + "/command"
	p.commands = &sender{topic: topic, name: topic, value: "1"}
	p.commands.start(f.t, nodes...)
	f.plants = append(f.plants, p)
}

// build starts an empty box and the devices.
func (p *plant) build(t *testing.T) {
	p.box = harness.StartAlone(t)
	api := p.box.API()
	api.Must(t, "PUT", "queues/%2F/commands", object{"durable": true})
	api.Must(t, "POST", "bindings/%2F/e/amq.topic/q/commands", object{"routing_key": "command"})

	for name, value := range map[string]object{
		"readings": {
			"src-protocol":      "mqtt",
			"src-topic":         "reading/#",
			"dest-uri":          p.uris(""),
			"dest-topic-prefix": "up/" + p.name + "/",
			"state-topic":       "$SYS/broker/connection/" + p.name + "/state",
		},
		"commands": {
			"src-uri":          p.uris("?client_id=" + p.name + "-commands"),
			"src-topic":        "down/" + p.name + "/#",
			"src-topic-prefix": "down/" + p.name + "/",
			"dest-protocol":    "mqtt",
		},
	} {
		api.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
		awaitShovel(t, api, name, "running")
	}

	for _, d := range p.devices {
		d.start(t, p.box.Addresses)
	}
}

func (p *plant) uris(query string) (list []string) {
	for _, l := range p.links {
		list = append(list, "mqtt://"+p.name+":secret@"+l.Address+query)
	}
	return list
}

func (p *plant) eachLink(change func(*link.Link)) {
	for _, l := range p.links {
		change(l)
	}
}

// drain does what the guide asks for before a box is replaced.
func (p *plant) drain(t *testing.T) {
	for _, d := range p.devices {
		d.stop()
	}
	wait.For(t, "an uplink without lag", func() bool {
		lag := statusOf(t, p.box.API(), "readings").Lag
		return lag != nil && *lag == 0
	})

	output, code := harness.Command(t, harness.Timeout, "shovel", "stop", "commands", "--url", "http://"+p.box.HTTP)
	if code != 0 {
		t.Fatalf("shovel stop: got the exit code %d and %s, want success", code, output)
	}
	awaitShovel(t, p.box.API(), "commands", "stopped")
	p.commandSenders().collect(t, p.box.Addresses, "commands")
}

func (p *plant) commandSenders() senders { return senders{p.commands.name: p.commands} }

type shovelStatus struct {
	State string
	Lag   *int
}

func statusOf(t *testing.T, api harness.API, shovel string) shovelStatus {
	return harness.Get[shovelStatus](t, api, "shovels/vhost/%2F/"+shovel)
}

func awaitShovel(t *testing.T, api harness.API, name, state string) {
	t.Helper()
	wait.Equal(t, "the state of shovel "+name, state, func() string { return statusOf(t, api, name).State })
}

// linkTimes returns when each link last came up or went down.
func (f *fleet) linkTimes() map[string]int64 {
	type brokerLink struct {
		Name  string
		Since int64
	}
	times := map[string]int64{}
	for _, l := range harness.Get[[]brokerLink](f.t, f.running[0].API(), "mqtt/links") {
		times[l.Name] = l.Since
	}
	return times
}

// namesExactly returns an error unless each running node reports the links of these plants as down, and no others.
func (f *fleet) namesExactly(cutOff []*plant) error {
	var want []string
	for _, p := range cutOff {
		want = append(want, p.name)
	}
	slices.Sort(want)

	for _, node := range f.running {
		problems, err := node.API().Problems()
		if err != nil {
			return err
		}
		var got []string
		for _, p := range problems {
			if p.Kind == "link" {
				got = append(got, p.Object)
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			return fmt.Errorf("node %d names %v, want %v", node.ID, got, want)
		}
	}
	return nil
}

// expectCutOff waits until the centre names exactly these plants, and until it still does so after each plant has been sent
// further commands.
func (f *fleet) expectCutOff(event string, cutOff ...*plant) {
	f.t.Helper()
	begin := time.Now()
	wait.NoError(wait.Within(f.t, cutShowsWithin), event, func() error { return f.namesExactly(cutOff) })
	f.t.Logf("%s: the centre names %d plants after %.1f s", event, len(cutOff), time.Since(begin).Seconds())

	const further = 25
	marks := map[*sender]int64{}
	for _, p := range f.plants {
		marks[p.commands] = p.commands.confirmed.Load() + further
	}
	for s, mark := range marks {
		wait.AtLeast(f.t, "the confirmed messages of "+s.name, mark, s.confirmed.Load)
	}
	wait.NoError(f.t, event+", later", func() error { return f.namesExactly(cutOff) })
}

// verify stops the senders, and waits until all that was confirmed has arrived in order.
func (f *fleet) verify() {
	commands := senders{}
	for _, p := range f.plants {
		for _, s := range append(p.devices, p.commands) {
			s.stop()
		}
		maps.Copy(commands, p.commandSenders())
	}

	await := func(all senders, at harness.Addresses, queue string) {
		wait.NoError(wait.Within(f.t, 2*wait.Timeout), "the messages in "+queue, func() error {
			all.collect(f.t, at, queue)
			return all.missing()
		})
	}
	await(f.readings, f.running[0].Addresses, "readings")
	await(f.invalid, f.running[0].Addresses, "invalid")
	for _, p := range f.plants {
		await(p.commandSenders(), p.box.Addresses, "commands")
	}
	f.t.Logf("readings: %v; invalid readings: %v; commands: %v", f.readings, f.invalid, commands)
}
