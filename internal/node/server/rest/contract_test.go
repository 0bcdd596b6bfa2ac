package rest

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
)

// bodies maps each message to its JSON form and to the fields that go in the path instead.
var bodies = map[string]struct {
	form   any
	inPath []string
}{
	"SubmitTransactionRequest":   {SubmitBody{}, nil},
	"RollbackTransactionRequest": {struct{}{}, []string{"id"}},
	"ResolveTransactionRequest":  {ResolveBody{}, []string{"id"}},
	"SettleBranchRequest":        {SettleBody{}, []string{"id", "branch"}},
	"RetryBranchRequest":         {struct{}{}, []string{"id", "branch"}},
	"RepublishMessageRequest":    {struct{}{}, []string{"id", "branch"}},
	"RepairReservationRequest":   {RepairBody{}, []string{"id", "branch"}},
	"CheckOrphanRequest":         {CheckOrphanBody{}, []string{"id"}},
	"ListJointBranchesRequest":   {ListJointBranchesBody{}, nil},
	"ListJointBranchesResponse":  {JointListing{}, nil},
	"CheckOrphanResponse":        {OrphanCheck{}, nil},
	"AcceptBrokerRequest":        {AcceptBrokerBody{}, []string{"name"}},
	"VerifyServiceRequest":       {struct{}{}, []string{"name"}},
	"ResolveLostCommitsRequest":  {ResolveLostCommitsBody{}, []string{"name"}},
	"ListRecoveryResponse":       {RecoveryList{}, nil},
	"RecoveryEntry":              {RecoveryEntry{}, nil},
	"DatabaseRecord":             {DatabaseRecord{}, nil},
	"FinishOrphansRequest":       {FinishOrphansBody{}, []string{"id"}},
	"LostCommits":                {LostCommits{}, nil},
	"RetryBranchResponse":        {RetryResult{}, nil},
	"RepairReservationResponse":  {Repaired{}, nil},
	"ReleaseClusterRequest":      {struct{}{}, nil},
	"Action":                     {Action{}, nil},
	"Check":                      {CheckBody{}, nil},
	"DecidedBy":                  {DecidedByBody{}, nil},
	"Mark":                       {Mark{}, nil},
	"Settlement":                 {Settlement{}, nil},
	"ServiceHealth":              {ServiceHealth{}, nil},
	"WakeServiceRequest":         {struct{}{}, []string{"name"}},
	"WakeServiceResponse":        {WakeResult{}, nil},
	"PutServiceRequest":          {PutServiceBody{}, []string{"name"}},
	"Operation":                  {OperationBody{}, nil},
	"Lock":                       {LockBody{}, nil},
	"HttpEndpoints":              {HTTPEndpoints{}, nil},
	"ServiceLimits":              {ServiceLimits{}, nil},
	"Transaction":                {Transaction{}, nil},
	"Abort":                      {Abort{}, nil},
	"Branch":                     {Branch{}, nil},
	"LockWait":                   {LockWait{}, nil},
	"Service":                    {Service{}, nil},
	"ListTransactionsResponse":   {TransactionList{}, nil},
	"ListServicesResponse":       {ServiceList{}, nil},
	"GetTransactionRequest":      {struct{}{}, []string{"id"}},
	"GetServiceRequest":          {struct{}{}, []string{"name"}},
	"DeleteServiceRequest":       {struct{}{}, []string{"name"}},

	"Declaration":           {Declaration{}, nil},
	"Instance":              {Instance{}, nil},
	"InstanceHealth":        {InstanceHealth{}, nil},
	"RenewInstanceRequest":  {struct{}{}, []string{"name", "instance"}},
	"RenewInstanceResponse": {Renewal{}, nil},
	"RemoveInstanceRequest": {struct{}{}, []string{"name", "instance"}},

	"BeginTransactionRequest":     {BeginBody{}, nil},
	"EnlistOperationsRequest":     {EnlistBody{}, []string{"id"}},
	"EnlistOperationsResponse":    {EnlistResponse{}, nil},
	"StepOperation":               {OperationBody{}, nil},
	"ServiceLock":                 {ServiceLockBody{}, nil},
	"AcquireLocksRequest":         {LocksBody{}, []string{"id"}},
	"CommitTransactionRequest":    {CommitBody{}, []string{"id"}},
	"OrderTransactionRequest":     {struct{}{}, []string{"id"}},
	"HeartbeatTransactionRequest": {struct{}{}, []string{"id"}},
	"ListLocksResponse":           {LockList{}, nil},
	"LockInfo":                    {LockInfo{}, nil},
	"LockOwner":                   {LockOwner{}, nil},
	"ListDeadlocksRequest":        {struct{}{}, nil},
	"ListDeadlocksResponse":       {DeadlockList{}, nil},
	"Deadlock":                    {Deadlock{}, nil},
	"DeadlockWait":                {DeadlockWait{}, nil},
	"ListLocksRequest": {struct {
		Service   string `json:"service"`
		Key       string `json:"key"`
		Waited    bool   `json:"waited"`
		PageSize  int    `json:"page_size"`
		PageToken string `json:"page_token"`
	}{}, nil},
	"GetClusterRequest":    {struct{}{}, nil},
	"DrainNodeRequest":     {struct{}{}, []string{"name"}},
	"UndrainNodeRequest":   {struct{}{}, []string{"name"}},
	"RemoveNodeRequest":    {struct{}{}, []string{"name"}},
	"SetReplicasRequest":   {ReplicasBody{}, nil},
	"GrowClusterRequest":   {GrowBody{}, nil},
	"GrowClusterResponse":  {Growth{}, nil},
	"GrowthChange":         {GrowthChange{}, nil},
	"TransferShardRequest": {TransferBody{}, []string{"shard"}},
	"Cluster":              {Cluster{}, nil},
	"ClusterNode":          {ClusterNode{}, nil},
	"ShardPlacement":       {ShardPlacement{}, nil},
	"LaggingVoter":         {LaggingVoter{}, nil},

	"ListFindingsRequest":  {struct{}{}, nil},
	"ListFindingsResponse": {FindingList{}, nil},
	"Finding":              {Finding{}, nil},
	"Affected":             {Affected{}, nil},
	"WayOut":               {Remedy{}, nil},

	"AuditChange":              {AuditChange{}, nil},
	"AuditEntry":               {AuditEntry{}, nil},
	"ListAuditEntriesResponse": {AuditList{}, nil},
	"ListAuditEntriesRequest": {struct {
		PageSize  int    `json:"page_size"`
		PageToken string `json:"page_token"`
	}{}, nil},
	"ListLostCommitsRequest": {struct {
		PageToken string `json:"page_token"`
	}{}, []string{"name"}},
	"ListRecoveryRequest": {struct {
		PageToken string `json:"page_token"`
	}{}, nil},
	"ListServicesRequest": {struct {
		Resource  string `json:"resource"`
		PageToken string `json:"page_token"`
	}{}, nil},
	"ListTransactionsRequest": {struct {
		State     string `json:"state"`
		Service   string `json:"service"`
		PageSize  int    `json:"page_size"`
		PageToken string `json:"page_token"`
		Newest    bool   `json:"newest_first"`
		OlderThan string `json:"older_than"`
		Reason    string `json:"reason"`
		Label     string `json:"label"`
		Key       string `json:"key"`
		Since     string `json:"since"`
		Until     string `json:"until"`
		IDSuffix  string `json:"id_suffix"`
		Q         string `json:"q"`

		IdempotencyKey string `json:"idempotency_key"`
	}{}, nil},

	"KeyOutcome": {KeyOutcome{}, nil},
	"GetKeyOutcomeRequest": {struct {
		IdempotencyKey string `json:"idempotency_key"`
	}{}, nil},

	"HistoryCoverage":          {HistoryCoverage{}, nil},
	"HistoryGap":               {HistoryGap{}, nil},
	"ExportHistoryResponse":    {HistoryPage{}, nil},
	"AcceptHistoryLossRequest": {struct{}{}, nil},
	"GetHistoryStatusRequest":  {struct{}{}, nil},
	"HistoryStatus":            {HistoryStatus{}, nil},
	"NodeHistory":              {NodeHistory{}, nil},
	"ExportHistoryRequest": {struct {
		Cursor   string `json:"cursor"`
		PageSize int    `json:"page_size"`
	}{}, nil},
}

func jsonNames(form any) []string {
	names := []string{}
	t := reflect.TypeOf(form)
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

func TestEveryMessageHasItsJSONNames(t *testing.T) {
	messages := assentv1.File_assent_v1_assent_proto.Messages()
	if messages.Len() != len(bodies) {
		t.Errorf("the proto file has %d messages, this test knows %d", messages.Len(), len(bodies))
	}
	for i := range messages.Len() {
		m := messages.Get(i)
		b, ok := bodies[string(m.Name())]
		if !ok {
			t.Errorf("message %s has no JSON form here", m.Name())
			continue
		}
		want := []string{}
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			if f.JSONName() != string(f.Name()) {
				t.Errorf("%s: json_name is %q; the contract writes field names as they are", f.FullName(), f.JSONName())
			}
			if !slices.Contains(b.inPath, f.JSONName()) {
				want = append(want, f.JSONName())
			}
		}
		slices.Sort(want)
		if got := jsonNames(b.form); !slices.Equal(got, want) {
			t.Errorf("%s: JSON names are %v, the proto file says %v", m.Name(), got, want)
		}
	}
}
