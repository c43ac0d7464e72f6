package catalog

import (
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/metasvc/catalogpb"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// Conversions between ops and their protobuf messages.

func encodeOp(op Op) *pb.Op {
	m := &pb.Op{}
	switch op := op.(type) {
	case PutExchange:
		m.Op = &pb.Op_PutExchange{PutExchange: encodeExchange(&op.Exchange)}
	case DropExchange:
		m.Op = &pb.Op_DropExchange{DropExchange: &pb.Name{Tenant: []byte(op.Tenant), Name: []byte(op.Name)}}
	case PutExchangeLog:
		m.Op = &pb.Op_PutExchangeLog{PutExchangeLog: encodeExchangeLog(&op.Log)}
	case DropExchangeLog:
		m.Op = &pb.Op_DropExchangeLog{DropExchangeLog: &pb.Name{Tenant: []byte(op.Tenant), Name: []byte(op.Exchange)}}
	case PutTopic:
		m.Op = &pb.Op_PutTopic{PutTopic: encodeTopic(&op.Topic)}
	case DropTopic:
		m.Op = &pb.Op_DropTopic{DropTopic: op.ID[:]}
	case PutShareGroup:
		m.Op = &pb.Op_PutGroup{PutGroup: encodeGroup(&op.Group)}
	case DropShareGroup:
		m.Op = &pb.Op_DropGroup{DropGroup: &pb.Holder{Topic: op.Topic[:], Group: []byte(op.Group)}}
	case PutBinding:
		m.Op = &pb.Op_PutBinding{PutBinding: encodeBinding(&op.Binding)}
	case DropBinding:
		m.Op = &pb.Op_DropBinding{DropBinding: encodeBinding(&op.Binding)}
	case PutHolder:
		m.Op = &pb.Op_PutHolder{PutHolder: encodeHolder(op)}
	case DropHolder:
		m.Op = &pb.Op_DropHolder{DropHolder: encodeHolder(PutHolder(op))}
	case PutValue:
		m.Op = &pb.Op_PutValue{PutValue: &pb.Value{Key: []byte(op.Key), Value: op.Value}}
	case TakeProducers:
		m.Op = &pb.Op_TakeProducers{TakeProducers: op.Count}
	case PutTenant:
		m.Op = &pb.Op_PutTenant{PutTenant: encodeTenant(&op.Tenant)}
	case DropTenant:
		m.Op = &pb.Op_DropTenant{DropTenant: []byte(op.Name)}
	case PutUser:
		m.Op = &pb.Op_PutUser{PutUser: encodeUser(&op.User)}
	case DropUser:
		m.Op = &pb.Op_DropUser{DropUser: []byte(op.Name)}
	case PutPermission:
		m.Op = &pb.Op_PutPermission{PutPermission: encodePermission(&op.Permission)}
	case DropPermission:
		m.Op = &pb.Op_DropPermission{DropPermission: &pb.Permission{Tenant: []byte(op.Tenant), User: []byte(op.User)}}
	case PutRuleSet:
		m.Op = &pb.Op_PutRuleSet{PutRuleSet: &pb.RuleSet{
			Tenant: []byte(op.Set.Tenant),
			User:   []byte(op.Set.User),
			Mqtt:   kernelpb.NewMQTTRules(op.Set.MQTT),
			Acls:   kernelpb.NewACLs(op.Set.ACLs),
		}}
	case DropRuleSet:
		m.Op = &pb.Op_DropRuleSet{DropRuleSet: &pb.RuleSet{Tenant: []byte(op.Tenant), User: []byte(op.User)}}
	case PutTopicPermission:
		m.Op = &pb.Op_PutTopicPermission{PutTopicPermission: encodeTopicPermission(&op.Permission)}
	case DropTopicPermission:
		m.Op = &pb.Op_DropTopicPermission{DropTopicPermission: &pb.Permission{
			Tenant:   []byte(op.Tenant),
			User:     []byte(op.User),
			Exchange: []byte(op.Exchange),
		}}
	case PutRole:
		m.Op = &pb.Op_PutRole{PutRole: encodeRole(&op.Role)}
	case DropRole:
		m.Op = &pb.Op_DropRole{DropRole: []byte(op.Name)}
	case PutRevocation:
		m.Op = &pb.Op_PutRevocation{PutRevocation: &pb.Revocation{User: []byte(op.User), Time: op.Time, Lifted: op.Lifted}}
	case PutPolicy:
		m.Op = &pb.Op_PutPolicy{PutPolicy: encodePolicy(&op.Policy)}
	case DropPolicy:
		m.Op = &pb.Op_DropPolicy{DropPolicy: &pb.Policy{Tenant: []byte(op.Tenant), Name: []byte(op.Name), Operator: op.Operator}}
	case PutNode:
		m.Op = &pb.Op_PutNode{PutNode: encodeNode(&op.Node)}
	case DrainNode:
		m.Op = &pb.Op_DrainNode{DrainNode: &pb.Node{Id: []byte(op.ID), Draining: op.Draining}}
	case LeaveNode:
		m.Op = &pb.Op_LeaveNode{LeaveNode: &pb.Node{Id: []byte(op.ID), Leaving: !op.Cancel}}
	case DropNode:
		m.Op = &pb.Op_DropNode{DropNode: []byte(op.ID)}
	case ForgetNodes:
		m.Op = &pb.Op_ForgetNodes{ForgetNodes: &kernelpb.Empty{}}
	case RegisterProcess:
		m.Op = &pb.Op_RegisterProcess{RegisterProcess: &pb.Process{Node: []byte(op.Node), Boot: op.Boot}}
	case FenceProcess:
		m.Op = &pb.Op_FenceProcess{FenceProcess: &pb.Process{Id: uint32(op.ID), Fenced: op.Fenced, Slow: op.Slow}}
	case EndCrashedProcess:
		m.Op = &pb.Op_EndCrashedProcess{EndCrashedProcess: uint32(op.ID)}
	case EndProcess:
		m.Op = &pb.Op_EndProcess{EndProcess: uint32(op.ID)}
	case PutDataGroup:
		m.Op = &pb.Op_PutDataGroup{PutDataGroup: encodeDataGroup(&op.Group)}
	case DropDataGroup:
		m.Op = &pb.Op_DropDataGroup{DropDataGroup: op.ID}
	case BeginSplit:
		m.Op = &pb.Op_BeginSplit{BeginSplit: encodeSplit(&op.Split)}
	case pendingSplit:
		m.Op = &pb.Op_PendingSplit{PendingSplit: encodeSplit(&op.Split)}
	case WithdrawSplit:
		m.Op = &pb.Op_WithdrawSplit{WithdrawSplit: op.Group}
	case DropSplit:
		m.Op = &pb.Op_DropSplit{DropSplit: op.Group}
	case FinishSplit:
		m.Op = &pb.Op_FinishSplit{FinishSplit: encodeFinishSplit(&op)}
	case PutSettings:
		m.Op = &pb.Op_PutSettings{PutSettings: encodeSettings(&op.Settings)}
	case RaiseVersion:
		m.Op = &pb.Op_RaiseVersion{RaiseVersion: encodeVersion(op)}
	case putRemoved:
		m.Op = &pb.Op_RemovedNode{
			RemovedNode: &pb.RemovedNode{Id: []byte(op.node.ID), Raft: []byte(op.node.Raft), Number: op.node.Number},
		}
	case Process:
		m.Op = &pb.Op_Process{Process: &pb.Process{
			Id:      uint32(op.ID),
			Node:    []byte(op.Node),
			Boot:    op.Boot,
			Fenced:  op.Fenced,
			Slow:    op.Slow,
			Crashed: op.Crashed,
		}}
	default:
		panic("catalog: an op must be passed by value")
	}
	return m
}

// decodeOp returns nil for an unknown op.
func decodeOp(m *pb.Op) Op {
	switch m := m.Op.(type) {
	case *pb.Op_PutExchange:
		return PutExchange{decodeExchange(m.PutExchange)}
	case *pb.Op_DropExchange:
		return DropExchange{string(m.DropExchange.Tenant), string(m.DropExchange.Name)}
	case *pb.Op_PutExchangeLog:
		return PutExchangeLog{decodeExchangeLog(m.PutExchangeLog)}
	case *pb.Op_DropExchangeLog:
		return DropExchangeLog{string(m.DropExchangeLog.Tenant), string(m.DropExchangeLog.Name)}
	case *pb.Op_PutTopic:
		return PutTopic{decodeTopic(m.PutTopic)}
	case *pb.Op_DropTopic:
		return DropTopic{kernelpb.TopicID(m.DropTopic)}
	case *pb.Op_PutGroup:
		return PutShareGroup{decodeGroup(m.PutGroup)}
	case *pb.Op_DropGroup:
		return DropShareGroup{kernelpb.TopicID(m.DropGroup.Topic), string(m.DropGroup.Group)}
	case *pb.Op_PutBinding:
		return PutBinding{decodeBinding(m.PutBinding)}
	case *pb.Op_DropBinding:
		return DropBinding{decodeBinding(m.DropBinding)}
	case *pb.Op_PutHolder:
		return decodeHolder(m.PutHolder)
	case *pb.Op_DropHolder:
		return DropHolder(decodeHolder(m.DropHolder))
	case *pb.Op_PutValue:
		return PutValue{string(m.PutValue.Key), m.PutValue.Value}
	case *pb.Op_TakeProducers:
		return TakeProducers{m.TakeProducers}
	case *pb.Op_PutTenant:
		return PutTenant{decodeTenant(m.PutTenant)}
	case *pb.Op_DropTenant:
		return DropTenant{string(m.DropTenant)}
	case *pb.Op_PutUser:
		return PutUser{decodeUser(m.PutUser)}
	case *pb.Op_DropUser:
		return DropUser{string(m.DropUser)}
	case *pb.Op_PutPermission:
		return PutPermission{decodePermission(m.PutPermission)}
	case *pb.Op_DropPermission:
		return DropPermission{string(m.DropPermission.Tenant), string(m.DropPermission.User)}
	case *pb.Op_PutRuleSet:
		p := m.PutRuleSet
		return PutRuleSet{kernel.RuleSet{
			Tenant: string(p.Tenant),
			User:   string(p.User),
			MQTT:   kernelpb.KernelMQTTRules(p.Mqtt),
			ACLs:   kernelpb.KernelACLs(p.Acls),
		}}
	case *pb.Op_DropRuleSet:
		return DropRuleSet{string(m.DropRuleSet.Tenant), string(m.DropRuleSet.User)}
	case *pb.Op_PutTopicPermission:
		return PutTopicPermission{decodeTopicPermission(m.PutTopicPermission)}
	case *pb.Op_DropTopicPermission:
		return DropTopicPermission{
			string(m.DropTopicPermission.Tenant),
			string(m.DropTopicPermission.User),
			string(m.DropTopicPermission.Exchange),
		}
	case *pb.Op_PutRole:
		return PutRole{decodeRole(m.PutRole)}
	case *pb.Op_DropRole:
		return DropRole{string(m.DropRole)}
	case *pb.Op_PutRevocation:
		return PutRevocation{User: string(m.PutRevocation.User), Time: m.PutRevocation.Time, Lifted: m.PutRevocation.Lifted}
	case *pb.Op_PutPolicy:
		return PutPolicy{decodePolicy(m.PutPolicy)}
	case *pb.Op_DropPolicy:
		return DropPolicy{string(m.DropPolicy.Tenant), string(m.DropPolicy.Name), m.DropPolicy.Operator}
	case *pb.Op_PutNode:
		return PutNode{decodeNode(m.PutNode)}
	case *pb.Op_DrainNode:
		return DrainNode{string(m.DrainNode.Id), m.DrainNode.Draining}
	case *pb.Op_LeaveNode:
		return LeaveNode{ID: string(m.LeaveNode.Id), Cancel: !m.LeaveNode.Leaving}
	case *pb.Op_DropNode:
		return DropNode{string(m.DropNode)}
	case *pb.Op_ForgetNodes:
		return ForgetNodes{}
	case *pb.Op_RegisterProcess:
		return RegisterProcess{Node: string(m.RegisterProcess.Node), Boot: m.RegisterProcess.Boot}
	case *pb.Op_FenceProcess:
		return FenceProcess{ID: kernel.ProcessID(m.FenceProcess.Id), Fenced: m.FenceProcess.Fenced, Slow: m.FenceProcess.Slow}
	case *pb.Op_EndCrashedProcess:
		return EndCrashedProcess{kernel.ProcessID(m.EndCrashedProcess)}
	case *pb.Op_EndProcess:
		return EndProcess{kernel.ProcessID(m.EndProcess)}
	case *pb.Op_PutDataGroup:
		return PutDataGroup{decodeDataGroup(m.PutDataGroup)}
	case *pb.Op_DropDataGroup:
		return DropDataGroup{m.DropDataGroup}
	case *pb.Op_BeginSplit:
		return BeginSplit{decodeSplit(m.BeginSplit)}
	case *pb.Op_PendingSplit:
		return pendingSplit{decodeSplit(m.PendingSplit)}
	case *pb.Op_WithdrawSplit:
		return WithdrawSplit{m.WithdrawSplit}
	case *pb.Op_DropSplit:
		return DropSplit{m.DropSplit}
	case *pb.Op_FinishSplit:
		return decodeFinishSplit(m.FinishSplit)
	case *pb.Op_PutSettings:
		return PutSettings{decodeSettings(m.PutSettings)}
	case *pb.Op_RaiseVersion:
		return decodeVersion(m.RaiseVersion)
	case *pb.Op_RemovedNode:
		return putRemoved{RemovedNode{string(m.RemovedNode.Id), string(m.RemovedNode.Raft), m.RemovedNode.Number}}
	case *pb.Op_Process:
		return Process{
			ID:      kernel.ProcessID(m.Process.Id),
			Node:    string(m.Process.Node),
			Fenced:  m.Process.Fenced,
			Slow:    m.Process.Slow,
			Boot:    m.Process.Boot,
			Crashed: m.Process.Crashed,
		}
	}
	return nil
}

func encodeExchange(v *kernel.Exchange) *pb.Exchange {
	return &pb.Exchange{
		Tenant:     []byte(v.Tenant),
		Name:       []byte(v.Name),
		Type:       []byte(v.Type),
		Durable:    v.Durable,
		AutoDelete: v.AutoDelete,
		Internal:   v.Internal,
		Arguments:  pb.NewArguments(v.Arguments),
	}
}

func decodeExchange(m *pb.Exchange) kernel.Exchange {
	return kernel.Exchange{
		Tenant:     string(m.Tenant),
		Name:       string(m.Name),
		Type:       kernel.ExchangeType(m.Type),
		Durable:    m.Durable,
		AutoDelete: m.AutoDelete,
		Internal:   m.Internal,
		Arguments:  pb.KernelArguments(m.Arguments),
	}
}

func encodeBinding(v *Binding) *pb.Binding {
	return &pb.Binding{
		Tenant:      []byte(v.Tenant),
		Exchange:    []byte(v.Exchange),
		Destination: []byte(v.Queue),
		ToExchange:  v.ToExchange,
		Key:         []byte(v.Key),
		Arguments:   pb.NewArguments(v.Arguments),
		Author:      []byte(v.Author.Encode()),
		ByRule:      v.ByRule,
	}
}

func decodeBinding(m *pb.Binding) Binding {
	return Binding{
		Tenant: string(m.Tenant),
		Author: decodeOwner(m.Author),
		ByRule: m.ByRule,
		Binding: kernel.Binding{
			Exchange:   string(m.Exchange),
			Queue:      string(m.Destination),
			ToExchange: m.ToExchange,
			Key:        string(m.Key),
			Arguments:  pb.KernelArguments(m.Arguments),
		},
	}
}

func encodeTopic(v *kernel.Topic) *pb.Topic {
	m := &pb.Topic{
		Id:               v.ID[:],
		Tenant:           []byte(v.Tenant),
		Name:             []byte(v.Name),
		Kind:             uint32(v.Kind),
		Partitions:       v.Partitions,
		Retention:        encodeRetention(v.Retention),
		Internal:         v.Internal,
		Auto:             v.Auto,
		Log:              v.Log,
		Kept:             v.Kept,
		Isolated:         v.Isolated,
		Creator:          []byte(v.Creator),
		Queue:            encodeQueue(v.Queue),
		Fetched:          v.Fetched,
		Produced:         v.Produced,
		QueueDeleted:     v.QueueDeleted,
		Transactional:    v.Transactional,
		DataGroup:        v.Location.Group,
		Process:          uint32(v.Location.Process),
		Spread:           v.Spread,
		Filters:          v.Filters,
		Copies:           convert(v.Copies, func(id kernel.TopicID) []byte { return id[:] }),
		DefaultPlacement: v.DefaultPlacement,
	}

	if from := v.Migration; from != nil {
		m.Migration = &pb.TopicMigration{Source: []byte(from.Source), State: uint32(from.State), Failure: []byte(from.Failure)}
	}
	if c := v.Collector; c != nil {
		m.Collector = &pb.Collector{
			Shovel:   []byte(c.Shovel),
			Exchange: []byte(c.Exchange),
			Key:      []byte(c.Key),
			Filter:   []byte(c.Filter),
			Kind:     uint32(c.Kind),
			Mixed:    c.Mixed,
		}
	}
	if !v.ExpiresAt.IsZero() {
		m.ExpiresAt = v.ExpiresAt.UnixMilli()
	}
	for _, name := range slices.Sorted(maps.Keys(v.Config)) {
		m.Config = append(m.Config, &pb.Value{Key: []byte(name), Value: []byte(v.Config[name])})
	}
	return m
}

func decodeTopic(m *pb.Topic) kernel.Topic {
	v := kernel.Topic{
		ID:            kernelpb.TopicID(m.Id),
		Tenant:        string(m.Tenant),
		Name:          string(m.Name),
		Kind:          kernel.TopicKind(m.Kind),
		Partitions:    m.Partitions,
		Retention:     decodeRetention(m.Retention),
		Internal:      m.Internal,
		Auto:          m.Auto,
		Log:           m.Log,
		Kept:          m.Kept,
		Isolated:      m.Isolated,
		Queue:         decodeQueue(m.Queue),
		Fetched:       m.Fetched,
		Produced:      m.Produced,
		QueueDeleted:  m.QueueDeleted,
		Transactional: m.Transactional,
		Location:      kernel.Location{Group: m.DataGroup, Process: kernel.ProcessID(m.Process)},
		Spread:        m.Spread,
		Creator:       string(m.Creator),
		Filters:       m.Filters,
		Copies: convert(m.Copies,
			kernelpb.TopicID),
		DefaultPlacement: m.DefaultPlacement,
	}

	if from := m.Migration; from != nil {
		v.Migration = &kernel.TopicMigration{
			Source:  string(from.Source),
			State:   kernel.MigrationState(from.State),
			Failure: string(from.Failure),
		}
	}
	if c := m.Collector; c != nil {
		feed := kernel.Feed{
			Exchange: string(c.Exchange),
			Key:      string(c.Key),
			Filter:   string(c.Filter),
			Kind:     kernel.TopicKind(c.Kind),
		}
		v.Collector = &kernel.Collector{Shovel: string(c.Shovel), Feed: feed, Mixed: c.Mixed}
	}
	if m.ExpiresAt != 0 {
		v.ExpiresAt = time.UnixMilli(m.ExpiresAt)
	}
	if len(m.Config) > 0 {
		v.Config = make(kernel.TopicConfig, len(m.Config))
	}

	for _, s := range m.Config {
		v.Config[string(s.Key)] = string(s.Value)
	}
	return v
}

func encodeRetention(v kernel.Retention) *pb.Retention {
	return &pb.Retention{
		Delete:    v.Delete,
		Age:       int64(v.Age),
		Bytes:     v.Bytes,
		Dedup:     int64(v.Dedup),
		Evictable: v.Evictable,
	}
}

func decodeRetention(m *pb.Retention) kernel.Retention {
	return kernel.Retention{
		Delete:    m.GetDelete(),
		Age:       time.Duration(m.GetAge()),
		Bytes:     m.GetBytes(),
		Dedup:     time.Duration(m.GetDedup()),
		Evictable: m.GetEvictable(),
	}
}

func encodeQueue(v *kernel.Queue) *pb.Queue {
	if v == nil {
		return nil
	}
	return &pb.Queue{
		Type:       uint32(v.Type),
		Durable:    v.Durable,
		AutoDelete: v.AutoDelete,
		Exclusive:  v.Exclusive,
		Implicit:   v.Implicit,
		Owner:      uint64(v.Owner),
		Arguments:  pb.NewArguments(v.Arguments),
		Declarer:   []byte(v.Declarer.Encode()),
		ByRule:     v.ByRule,
	}
}

func decodeQueue(m *pb.Queue) *kernel.Queue {
	if m == nil {
		return nil
	}
	return &kernel.Queue{
		Type:       kernel.QueueType(m.Type),
		Durable:    m.Durable,
		AutoDelete: m.AutoDelete,
		Exclusive:  m.Exclusive,
		Implicit:   m.Implicit,
		Owner:      kernel.ConnectionID(m.Owner),
		Arguments:  pb.KernelArguments(m.Arguments),
		Declarer:   decodeOwner(m.Declarer),
		ByRule:     m.ByRule,
	}
}

func encodeGroup(v *ShareGroup) *pb.Group {
	m := &pb.Group{
		Topic:         v.Topic[:],
		Owner:         v.Owner,
		FromStart:     v.FromStart,
		Auto:          v.Auto,
		AcquiredLimit: int64(v.AcquiredLimit),
		Queue:         encodeQueue(v.Queue),
		Creator:       []byte(v.Creator.Encode()),
		Paused:        v.Paused,
		Purges:        v.Purges,
		Arguments:     pb.NewArguments(v.Arguments),
		Address:       kernelpb.NewGroupAddress(v.Address),
		Start:         kernelpb.NewPosition(v.Start),
	}
	if r := v.Route; r != nil {
		m.Route = &pb.Route{
			Exchange:   []byte(r.Exchange),
			Template:   []byte(r.Template),
			DeadLetter: []byte(r.DeadLetter),
			Owner:      []byte(r.Owner.Encode()),
			Qos:        uint32(r.QoS),
			ToExchange: r.ToExchange,
			Retain:     r.Retain,
		}
	}
	return m
}

func decodeGroup(m *pb.Group) ShareGroup {
	v := ShareGroup{
		Topic:         kernelpb.TopicID(m.Topic),
		Owner:         m.Owner,
		FromStart:     m.FromStart,
		Auto:          m.Auto,
		AcquiredLimit: int(m.AcquiredLimit),
		Queue:         decodeQueue(m.Queue),
		Creator:       decodeOwner(m.Creator),
		Paused:        m.Paused,
		Purges:        m.Purges,
		Arguments:     pb.KernelArguments(m.Arguments),
		Address:       m.Address.Kernel(),
		Start:         m.Start.Kernel(),
	}

	if r := m.Route; r != nil {
		name, _ := v.Address.Route()
		v.Route = &kernel.TopicRoute{
			Tenant:     v.Address.Tenant,
			Name:       name,
			Topic:      v.Address.Topic,
			Exchange:   string(r.Exchange),
			Template:   string(r.Template),
			DeadLetter: string(r.DeadLetter),
			Owner:      decodeOwner(r.Owner),
			QoS:        uint8(r.Qos),
			ToExchange: r.ToExchange,
			Retain:     r.Retain,
		}
	}
	return v
}

func encodeHolder(v PutHolder) *pb.Holder {
	return &pb.Holder{
		Topic:  v.Topic[:],
		Group:  []byte(v.Group),
		Holder: []byte(v.Holder),
	}
}

func decodeHolder(m *pb.Holder) PutHolder {
	return PutHolder{
		Topic:  kernelpb.TopicID(m.Topic),
		Group:  string(m.Group),
		Holder: string(m.Holder),
	}
}

func encodeTenant(v *kernel.Tenant) *pb.Tenant {
	return &pb.Tenant{
		Name:             []byte(v.Name),
		Description:      []byte(v.Description),
		Tags:             convert(v.Tags, toBytes),
		DefaultQueueType: uint32(v.DefaultQueueType),
		Quotas:           encodeQuotas(v.Quotas),
		Home:             v.Home,
	}
}

func decodeTenant(m *pb.Tenant) kernel.Tenant {
	return kernel.Tenant{
		Name:             string(m.Name),
		Description:      string(m.Description),
		Tags:             convert(m.Tags, toString),
		DefaultQueueType: kernel.QueueType(m.DefaultQueueType),
		Quotas:           decodeQuotas(m.Quotas),
		Home:             m.Home,
	}
}

func encodeUser(v *kernel.User) *pb.User {
	return &pb.User{
		Name:          []byte(v.Name),
		Tags:          convert(v.Tags, toBytes),
		Scram:         convert(v.Scram, encodeScramKey),
		Quotas:        encodeQuotas(v.Quotas),
		Roles:         convert(v.Roles, toBytes),
		HashAlgorithm: []byte(v.Password.Algorithm),
		PasswordHash:  []byte(v.Password.Hash),
	}
}

func decodeUser(m *pb.User) kernel.User {
	return kernel.User{
		Name:     string(m.Name),
		Tags:     convert(m.Tags, toString),
		Scram:    convert(m.Scram, decodeScramKey),
		Quotas:   decodeQuotas(m.Quotas),
		Roles:    convert(m.Roles, toString),
		Password: kernel.PasswordHash{Algorithm: kernel.HashAlgorithm(m.HashAlgorithm), Hash: string(m.PasswordHash)},
	}
}

func encodeScramKey(v kernel.ScramKey) *pb.ScramKey {
	return &pb.ScramKey{
		Mechanism:  []byte(v.Mechanism),
		Iterations: int64(v.Iterations),
		Salt:       v.Salt,
		StoredKey:  v.StoredKey,
		ServerKey:  v.ServerKey,
	}
}

func decodeScramKey(m *pb.ScramKey) kernel.ScramKey {
	return kernel.ScramKey{
		Mechanism:  string(m.Mechanism),
		Iterations: int(m.Iterations),
		Salt:       m.Salt,
		StoredKey:  m.StoredKey,
		ServerKey:  m.ServerKey,
	}
}

func encodeQuotas(v kernel.Quotas) []*pb.Quota {
	return convert(slices.Sorted(maps.Keys(v)), func(name string) *pb.Quota {
		return &pb.Quota{Name: []byte(name), Limit: v[name]}
	})
}

func decodeQuotas(m []*pb.Quota) kernel.Quotas {
	if len(m) == 0 {
		return nil
	}
	v := make(kernel.Quotas, len(m))
	for _, q := range m {
		v[string(q.Name)] = q.Limit
	}
	return v
}

func encodePermission(v *kernel.Permission) *pb.Permission {
	return &pb.Permission{
		Tenant:    []byte(v.Tenant),
		User:      []byte(v.User),
		Configure: []byte(v.Configure),
		Write:     []byte(v.Write),
		Read:      []byte(v.Read),
	}
}

func decodePermission(m *pb.Permission) kernel.Permission {
	return kernel.Permission{
		Tenant:    string(m.Tenant),
		User:      string(m.User),
		Configure: string(m.Configure),
		Write:     string(m.Write),
		Read:      string(m.Read),
	}
}

func encodeTopicPermission(v *kernel.TopicPermission) *pb.Permission {
	return &pb.Permission{
		Tenant:   []byte(v.Tenant),
		User:     []byte(v.User),
		Exchange: []byte(v.Exchange),
		Write:    []byte(v.Write),
		Read:     []byte(v.Read),
	}
}

func decodeTopicPermission(m *pb.Permission) kernel.TopicPermission {
	return kernel.TopicPermission{
		Tenant:   string(m.Tenant),
		User:     string(m.User),
		Exchange: string(m.Exchange),
		Write:    string(m.Write),
		Read:     string(m.Read),
	}
}

func encodePolicy(v *kernel.Policy) *pb.Policy {
	return &pb.Policy{
		Tenant:     []byte(v.Tenant),
		Name:       []byte(v.Name),
		Operator:   v.Operator,
		Pattern:    []byte(v.Pattern),
		ApplyTo:    []byte(v.ApplyTo),
		Priority:   int64(v.Priority),
		Definition: pb.NewArguments(v.Definition),
		Author:     []byte(v.Author.Encode()),
	}
}

func decodePolicy(m *pb.Policy) kernel.Policy {
	return kernel.Policy{
		Tenant:     string(m.Tenant),
		Name:       string(m.Name),
		Operator:   m.Operator,
		Pattern:    string(m.Pattern),
		ApplyTo:    kernel.PolicyTarget(m.ApplyTo),
		Priority:   int(m.Priority),
		Definition: pb.KernelArguments(m.Definition),
		Author:     decodeOwner(m.Author),
	}
}

func encodeNode(v *Node) *pb.Node {
	return &pb.Node{
		Id:                []byte(v.ID),
		Raft:              []byte(v.Raft),
		Incarnation:       []byte(v.Incarnation),
		Address:           []byte(v.Address),
		Zone:              []byte(v.Zone),
		Listeners:         convert(v.Listeners, encodeListener),
		Version:           []byte(v.Version),
		Draining:          v.Draining,
		Leaving:           v.Leaving,
		MinClusterVersion: uint32(v.Supports.Min),
		MaxClusterVersion: uint32(v.Supports.Max),
	}
}

func decodeNode(m *pb.Node) Node {
	return Node{
		ID:          string(m.Id),
		Raft:        string(m.Raft),
		Incarnation: string(m.Incarnation),
		Address:     string(m.Address),
		Zone:        string(m.Zone),
		Listeners:   convert(m.Listeners, decodeListener),
		Version:     string(m.Version),
		Draining:    m.Draining,
		Leaving:     m.Leaving,
		Supports: version.Range{
			Min: version.Number(m.MinClusterVersion),
			Max: version.Number(m.MaxClusterVersion),
		},
	}
}

func encodeListener(v Listener) *pb.Listener {
	return &pb.Listener{
		Name:    []byte(v.Name),
		Address: []byte(v.Address),
	}
}

func decodeListener(m *pb.Listener) Listener {
	return Listener{
		Name:    string(m.Name),
		Address: string(m.Address),
	}
}

func encodeDataGroup(v *DataGroup) *pb.DataGroup {
	return &pb.DataGroup{
		Id: v.ID,
		Replicas: convert(v.Replicas,
			toBytes),
		Bootstrap: []byte(v.Bootstrap),
		Ready:     v.Ready,
		Pinned:    v.Pinned,
		Dedicated: v.Dedicated,
		Epoch:     v.Epoch,
		Survivor:  []byte(v.Survivor),
		Source:    v.Source,
	}
}

func decodeDataGroup(m *pb.DataGroup) DataGroup {
	return DataGroup{
		ID: m.Id,
		Replicas: convert(m.Replicas,
			toString),
		Bootstrap: string(m.Bootstrap),
		Ready:     m.Ready,
		Pinned:    m.Pinned,
		Dedicated: m.Dedicated,
		Epoch:     m.Epoch,
		Survivor:  string(m.Survivor),
		Source:    m.Source,
	}
}

func encodeSplit(v *Split) *pb.Split {
	m := &pb.Split{Source: v.Source, Group: v.Group, Dedicated: v.Dedicated, Withdrawing: v.Withdrawing}
	for _, t := range v.Topics {
		m.Topics = append(m.Topics, &pb.Split_Topic{Id: t.ID[:], Partitions: t.Partitions})
	}
	for _, s := range v.Slots {
		m.Slots = append(m.Slots, &pb.Split_Slots{Tenant: []byte(s.Tenant), Slots: s.Slots, Created: s.Created})
	}
	return m
}

func decodeSplit(m *pb.Split) Split {
	v := Split{Source: m.GetSource(), Group: m.GetGroup(), Dedicated: m.GetDedicated(), Withdrawing: m.GetWithdrawing()}
	for _, t := range m.GetTopics() {
		v.Topics = append(v.Topics, SplitTopic{ID: kernelpb.TopicID(t.Id), Partitions: t.Partitions})
	}
	for _, s := range m.GetSlots() {
		v.Slots = append(v.Slots, SplitSlots{Tenant: string(s.Tenant), Slots: s.Slots, Created: s.Created})
	}
	return v
}

func encodeFinishSplit(v *FinishSplit) *pb.FinishSplit {
	m := &pb.FinishSplit{Split: encodeSplit(&v.Split), Replicas: convert(v.Replicas, toBytes), Epoch: v.Epoch}
	for _, c := range v.Inboxes {
		m.Inboxes = append(m.Inboxes, &pb.FinishSplit_Inbox{From: c.From[:], Id: c.ID[:], Name: []byte(c.Name)})
	}
	return m
}

func decodeFinishSplit(m *pb.FinishSplit) FinishSplit {
	v := FinishSplit{Split: decodeSplit(m.Split), Replicas: convert(m.Replicas, toString), Epoch: m.Epoch}
	for _, c := range m.Inboxes {
		v.Inboxes = append(v.Inboxes, InboxCopy{From: kernelpb.TopicID(c.From), ID: kernelpb.TopicID(c.Id), Name: string(c.Name)})
	}
	return v
}

func encodeSettings(v *Settings) *pb.Settings {
	return &pb.Settings{
		DataGroups:        uint32(v.DataGroups),
		ReplicationFactor: uint32(v.ReplicationFactor),
		ReplaceAfter:      int64(v.ReplaceAfter),
		Heartbeat:         int64(v.Heartbeat),
		NodeTimeout:       int64(v.NodeTimeout),
	}
}

func decodeSettings(m *pb.Settings) Settings {
	return Settings{
		DataGroups:        int(m.DataGroups),
		ReplicationFactor: int(m.ReplicationFactor),
		ReplaceAfter:      time.Duration(m.ReplaceAfter),
		Heartbeat:         time.Duration(m.Heartbeat),
		NodeTimeout:       time.Duration(m.NodeTimeout),
	}
}

func encodeVersion(v RaiseVersion) *pb.ClusterVersion {
	if v.Version == 0 {
		return nil
	}
	return &pb.ClusterVersion{Number: uint32(v.Version), Release: []byte(v.Release)}
}

func decodeVersion(m *pb.ClusterVersion) RaiseVersion {
	return RaiseVersion{Version: version.Number(m.GetNumber()), Release: string(m.GetRelease())}
}

// convert maps a list. An empty list gives nil.
func convert[A, B any](list []A, fn func(A) B) (out []B) {
	out = slices.Grow(out, len(list))
	for _, a := range list {
		out = append(out, fn(a))
	}
	return out
}

func toBytes(s string) []byte  { return []byte(s) }
func toString(b []byte) string { return string(b) }

func decodeOwner(encoded []byte) kernel.Owner { return kernel.DecodeOwner(string(encoded)) }
