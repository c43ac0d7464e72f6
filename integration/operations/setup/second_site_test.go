package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// twoSites follows docs/guides/second-site.md. The name mqN.example.com stands for 127.0.0.N. To let a name lead to another
// machine, the test forwards the ports of its address.
type twoSites struct {
	*site
	guide     string
	forwarded map[int][]*link.Link // by the number in the name
	confirmed []string             // the bodies of the messages in the queue "orders"
}

var (
	guideCommand = regexp.MustCompile(`(?m)^    trivium (.+)$`)
	guideName    = regexp.MustCompile(`mq(\d+)\.example\.com`)
	guideTime    = regexp.MustCompile(`\d{4}-\d\d-\d\dT\S+Z`)
	guideJoin    = regexp.MustCompile(`(?m)^  join: .*$`)

	clientNames = []int{1, 2, 3}
)

// section returns the text under a heading of the guide.
func (s *twoSites) section(heading string) string {
	_, text, found := strings.Cut(s.guide, "\n### "+heading+"\n")
	if !found {
		s.t.Fatalf("the guide has no heading %q", heading)
	}
	text, _, _ = strings.Cut(text, "\n#")
	return text
}

// commands returns the commands under a heading of the guide, which must be as many as the test runs.
func (s *twoSites) commands(heading string, want int) (list []string) {
	for _, match := range guideCommand.FindAllStringSubmatch(s.section(heading), -1) {
		list = append(list, match[1])
	}
	if len(list) != want {
		s.t.Fatalf("commands under %q = %q, want %d", heading, list, want)
	}
	return list
}

// localize replaces the guide's names and ports with those of the test.
func (s *twoSites) localize(text string) string {
	text = guideName.ReplaceAllString(text, "127.0.0.$1")
	for standard, free := range s.ports {
		if before, found := strings.CutSuffix(text, standard); found {
			return before + free
		}
	}
	return text
}

// run repeats a command of the guide until it succeeds and prints want. /var/lib/trivium is the data directory of node n.
func (s *twoSites) run(n int, command, want string) (out string) {
	s.t.Helper()
	args := strings.Fields(command)
	for i := range args {
		args[i] = strings.Replace(s.localize(args[i]), "/var/lib/trivium", s.path(n, "data"), 1)
	}

	wait.NoError(wait.Within(s.t, 12*harness.Timeout), command, func() error {
		var code int
		out, code = harness.Command(s.t, 6*harness.Timeout, args...)
		if code != 0 || !strings.Contains(out, want) {
			return fmt.Errorf("got exit code %d and %q, want 0 and %q", code, out, want)
		}
		return nil
	})
	return out
}

// install starts nodes from their folders, with empty data directories.
func (s *twoSites) install(nodes ...int) {
	s.configure(nodes...)
	for _, n := range nodes {
		harness.Must(s.t, os.RemoveAll(s.path(n, "data")))
		s.startUntil(n, "")
	}
	for _, n := range nodes {
		wait.Contains(wait.Within(s.t, 12*harness.Timeout), fmt.Sprint("the log of node ", n), "startup complete", s.nodes[n].Output)
	}
}

// awaitFence waits until nodes have stopped because their cluster was replaced.
func (s *twoSites) awaitFence(nodes ...int) {
	for _, n := range nodes {
		s.nodes[n].ExpectExit()
		wait.Contains(wait.Within(s.t, 12*harness.Timeout), fmt.Sprint("the log of node ", n), "--standby and node", s.nodes[n].Output)
		<-s.nodes[n].Ended()
	}
}

// point lets names lead to a machine.
func (s *twoSites) point(machine int, names ...int) {
	for _, name := range names {
		for _, l := range s.forwarded[name] {
			l.Kill()
		}
		s.forwarded[name] = nil
		if name == machine {
			continue
		}

		for _, port := range s.ports {
			l := link.StartAt(s.t, fmt.Sprint("127.0.0.", name, port))
			l.ForwardTo(fmt.Sprint("127.0.0.", machine, port))
			s.forwarded[name] = append(s.forwarded[name], l)
		}
	}
}

// makeOrdinary edits the folder of a promoted node, as the guide says.
func (s *twoSites) makeOrdinary(n int, join string) {
	text, err := os.ReadFile(s.path(n, "trivium.yaml"))
	harness.Must(s.t, err)
	edited := strings.Replace(string(text), "  standby: true\n", "", 1)
	s.write(s.path(n, "trivium.yaml"), guideJoin.ReplaceAllLiteralString(edited, guideName.ReplaceAllString(join, "127.0.0.$1")))
}

// login returns what a client needs to connect.
func (s *twoSites) login() (trust *tls.Config, password string) {
	ca, err := os.ReadFile(s.dir + "/ca.pem")
	harness.Must(s.t, err)
	trust = &tls.Config{RootCAs: x509.NewCertPool()}
	trust.RootCAs.AppendCertsFromPEM(ca)

	secret, err := os.ReadFile(s.dir + "/admin-password")
	harness.Must(s.t, err)
	return trust, strings.TrimSpace(string(secret))
}

func (s *twoSites) dialKafka(address string, options ...kgo.Opt) *kgo.Client {
	trust, password := s.login()
	login := plain.Auth{User: "admin", Pass: password}.AsMechanism()
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(address), kgo.DialTLSConfig(trust), kgo.SASL(login))...)
	harness.Must(s.t, err)
	return client
}

// checkClients connects new clients to each of the clients' names. They publish with each protocol, and read all messages.
func (s *twoSites) checkClients() {
	s.t.Helper()
	for _, name := range clientNames {
		host := fmt.Sprint("127.0.0.", name)
		s.publish(host)
		s.wantAllMessages(host + s.ports[":9093"])
	}
}

func (s *twoSites) publish(host string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 6*harness.Timeout)
	defer cancel()
	trust, password := s.login()
	next := func() []byte {
		body := fmt.Sprint("order ", len(s.confirmed))
		s.confirmed = append(s.confirmed, body)
		return []byte(body)
	}

	conn, err := amqp.DialTLS("amqps://admin:"+password+"@"+host+s.ports[":5671"], trust.Clone())
	harness.Must(s.t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(s.t, err)
	harness.Must(s.t, ch.Confirm(false))
	harness.PublishConfirmed(s.t, ch, "", "orders", amqp.Publishing{Body: next(), DeliveryMode: amqp.Persistent})

	options := mqtt.NewClientOptions().AddBroker("tls://" + host + s.ports[":8883"]).SetTLSConfig(trust)
	device := mqtt.NewClient(options.SetUsername("admin").SetPassword(password))
	harness.WaitToken(s.t, device.Connect())
	defer device.Disconnect(0)
	harness.WaitToken(s.t, device.Publish("orders", 1, false, next()))

	// Like many applications, this one creates its topic at each start.
	producer := s.dialKafka(host + s.ports[":9093"])
	defer producer.Close()
	if _, err := kadm.NewClient(producer).CreateTopic(ctx, 1, 3, nil, "orders"); !errors.Is(err, kerr.TopicAlreadyExists) {
		s.t.Errorf("CreateTopics with factor 3 at %s = %v, want TOPIC_ALREADY_EXISTS", host, err)
	}
	harness.Must(s.t, producer.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: next()}).FirstErr())
}

func (s *twoSites) wantAllMessages(kafkaAddress string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 6*harness.Timeout)
	defer cancel()
	consumer := s.dialKafka(kafkaAddress, kgo.ConsumeTopics("orders"))
	defer consumer.Close()

	records, err := harness.Records(ctx, consumer, len(s.confirmed))
	var got []string
	for _, r := range records {
		got = append(got, string(r.Value))
	}
	if err != nil || !slices.Equal(got, s.confirmed) {
		s.t.Fatalf("messages at %s = %q, %v; want %q", kafkaAddress, got, err, s.confirmed)
	}
}

// startFirstSite leaves the cluster and the profile of docs/guides/secure-cluster.md.
func startFirstSite(t *testing.T) *twoSites {
	s := &twoSites{site: newSite(t), forwarded: map[int][]*link.Link{}}
	guide, err := os.ReadFile("../../../docs/guides/second-site.md")
	harness.Must(t, err)
	s.guide = string(guide)

	harness.Binary(t) // a build needs the real directories
	t.Setenv("HOME", s.dir)
	t.Setenv("XDG_CONFIG_HOME", s.dir)
	t.Chdir(s.dir)
	s.dir = filepath.Join(s.dir, "prod")

	s.run(0, "config init --out prod 1=mq1.example.com 2=mq2.example.com 3=mq3.example.com", "")
	s.install(1, 2, 3)
	urls := fmt.Sprintf("https://127.0.0.1%s,https://127.0.0.2%[1]s,https://127.0.0.3%[1]s", s.ports[":15671"])
	s.run(0, "profile set prod --url "+urls+" --ca-file prod/ca.pem --user admin --password-file prod/admin-password", "")
	s.run(0, "profile use prod", "")
	s.run(0, "status", "No problems")
	s.run(0, "queue create orders --type quorum", "")
	s.checkClients()
	return s
}

// awaitStandby waits until a standby has all that was confirmed before the call.
func (s *twoSites) awaitStandby(n int) {
	begun := time.Now()
	behind := regexp.MustCompile(`is following, ([\d.]+) s behind`)
	wait.For(wait.Within(s.t, 12*harness.Timeout), "a current standby", func() bool {
		passed := time.Since(begun).Seconds()
		out := s.run(0, s.commands("Watch the lag", 1)[0], fmt.Sprintf("standby %d is following, ", n))
		lag, err := strconv.ParseFloat(behind.FindStringSubmatch(out)[1], 64)
		return err == nil && lag+0.1 < passed
	})
}

func (s *twoSites) rehearse() {
	out := s.run(9, s.commands("Rehearse", 1)[0], "This is a drill")
	_, command, _ := strings.Cut(out, "\n  trivium ")
	drill := &harness.Process{Argv: []string{"sh", "-c", `exec "$0" ` + command, harness.Binary(s.t)}}
	drill.KillOnCleanup(s.t)
	harness.Must(s.t, drill.Start())

	address := func(flag string) string { return regexp.MustCompile(flag + `=(\S+)`).FindStringSubmatch(command)[1] }
	s.wantAllMessages(address("--kafka-tls-listen"))
	s.run(0, "status --profile prod --url https://"+address("--http-tls-listen"), "This is a drill")
	drill.Kill()
}

// loseFirstSite ends the nodes 4, 2 and 3 after they have confirmed messages that standby 12 lacks, and returns those.
func (s *twoSites) loseFirstSite() (stranded []string) {
	s.awaitStandby(12)
	s.nodes[12].Kill()
	kept := len(s.confirmed)
	s.checkClients()
	for _, n := range []int{4, 2, 3} {
		s.nodes[n].Kill()
	}
	s.start(12)

	stranded = slices.Clone(s.confirmed[kept:])
	s.confirmed = s.confirmed[:kept]
	return stranded
}

func TestSecondSiteFollowsItsGuide(t *testing.T) {
	s := startFirstSite(t)

	s.run(0, s.commands("Start the standby", 1)[0], "")
	s.install(9)
	s.awaitStandby(9)
	s.rehearse()
	s.checkClients()

	s.run(9, s.commands("Switch as planned", 1)[0], "has handed over")
	s.awaitFence(1, 2, 3)
	s.point(9, clientNames...)
	s.checkClients()

	s.run(0, s.commands("Grow to three nodes", 1)[0], "")
	s.install(10, 11)
	s.makeOrdinary(9, guideJoin.FindString(s.section("Grow to three nodes")))
	s.run(0, "status", "No problems")
	s.checkClients()

	// With that edit, the replacement of the promoted node is a voter.
	s.run(0, "cluster status --wait", "")
	s.nodes[9].Kill()
	s.await(10, "", "cluster", "remove", "9")
	s.install(9)
	s.run(0, "status", "No problems")

	back := s.commands("Return to the first site", 4)
	s.run(0, back[0], "")
	s.install(4)
	s.checkClients()
	s.run(0, back[1], "standby 4 is following")
	s.run(4, back[2], "has handed over")
	s.awaitFence(9, 10, 11)
	s.point(4, clientNames...)
	s.checkClients()

	for _, n := range []int{2, 3} {
		s.point(n, n)
		s.install(n)
	}
	s.makeOrdinary(4, `  join: ["mq2.example.com:7420", "mq3.example.com:7420"]`)
	s.run(0, "status", "No problems")
	s.run(0, back[3], "")
	s.install(12)
	s.checkClients()

	stranded := s.loseFirstSite()
	out := s.run(12, s.commands("Fail over after a disaster", 1)[0], "the cluster does not answer")
	s.point(9, clientNames...) // the machine of standby 12
	s.checkClients()

	// The test has no hosts file for the old machines, so it gives them their names back.
	s.point(2, 2)
	s.point(3, 3)
	s.point(4, 1)
	rescue := s.commands("Get back stranded messages", 2)
	for _, n := range []int{4, 2, 3} {
		s.startUntil(n, "")
	}
	s.awaitFence(4, 2, 3)
	for _, n := range []int{4, 2, 3} {
		s.run(n, rescue[0], "can serve again")
		s.startUntil(n, "")
	}

	got := s.run(0, guideTime.ReplaceAllString(rescue[1], guideTime.FindString(out)), "order")
	if want := strings.Join(stranded, "\n") + "\n"; got != want {
		t.Errorf("stranded messages = %q, want %q", got, want)
	}
}
