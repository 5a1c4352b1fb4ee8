// Response types of /api/v1 (docs/reference/http-api.md). Used only by the type checker.

export type Level = "ok" | "warning" | "critical";
export type NoAnswer = { server: number | string; error: string };

export type Member = {
  id: number;
  role: "participant" | "observer";
  address?: string;
  host?: string;
  state: "serving" | "not_serving" | "unreachable" | "connected";
  reason?: string;
  error?: string;
  trouble?: string;
  mode?: "leader" | "follower" | "observer" | "standalone" | "read-only";
  version?: string;
  up_since_ms?: number;
  zxid?: string;
  lag?: number;
  connections?: number;
  outstanding?: number;
  received_per_s?: number;
  sent_per_s?: number;
  latency_avg_ms?: number;
  latency_max_ms?: number;
  memory_used_bytes?: number;
  memory_limit_bytes?: number;
};

export type Link = { from: number; to: number; connected: boolean };
export type Problem = { level: Level; server?: number; text: string; remedy?: string };

export type Limit = {
  kind: string;
  title: string;
  servers: number[];
  path?: string;
  session?: string;
  client?: string;
  identity?: string;
  is_redacted?: boolean;
  is_distant?: boolean;
  left: number;
  unit: string;
  seconds_left?: number;
  text: string;
  remedy: string;
};

export type Overview = {
  now_ms: number;
  server: number;
  health: { level: Level; summary: string; problems: Problem[] };
  limits?: Limit[];
  members: Member[];
  links: Link[];
  rates: {
    received_per_s?: number;
    sent_per_s?: number;
    transactions_per_s?: number;
    latency_avg_ms?: number;
    fsync_p99_ms?: number;
  };
  totals: {
    znodes?: number;
    data_bytes?: number;
    sessions?: number;
    ephemerals?: number;
    watches?: number;
    about_to_expire?: number;
    expired_last_hour?: number;
  };
  backup?: { snapshot_ms?: number | null; archived_ms: number };
};

export type Measured = (number | null)[];
export type Metric = "received_per_s" | "transactions_per_s" | "latency_avg_ms" | "connections";
export type ServerHistory = {
  server: number;
  until_ms: number;
  received_per_s?: Measured;
  transactions_per_s?: Measured;
  latency_avg_ms?: Measured;
  connections?: Measured;
};
export type History = { every_ms: number; servers: ServerHistory[]; no_answer?: NoAnswer[] };

export type EnsembleEvent = {
  id: string;
  kind: string;
  level: "info" | "warning" | "critical";
  at_ms: number;
  until_ms?: number;
  is_ongoing?: boolean;
  servers?: number[];
  summary: string;
  remedy?: string;
  loss?: LossEvent;
};
export type Events = { now_ms: number; known_since_ms?: number; events: EnsembleEvent[]; next?: string; no_answer?: NoAnswer[] };

export type ServerDetail = {
  now_ms: number;
  member: Member;
  problems: Problem[];
  memory?: { used_bytes?: number; limit_bytes?: number; limit_source?: string; data_bytes: number; znodes: number };
  disks?: { role: string; path?: string; free_bytes: number; total_bytes: number; used_bytes?: number }[];
  replication?: {
    zxid: string;
    lag?: number;
    term: number;
    leader?: number;
    applied_index: number;
    last_index: number;
    snapshot_index?: number;
    fsync_p99_ms?: number;
  };
  settings?: { name: string; value: string }[];
  no_answer?: NoAnswer[];
};

export type Session = {
  session: string;
  state: "live" | "ended";
  owner: number;
  timeout_ms: number;
  peer?: string;
  identities?: string;
  is_proxied?: boolean;
  opened_ms?: number;
  cause?: string;
  ended_ms?: number;
  ephemerals?: number;
  trouble?: string;
  matched_path?: string;
  is_possible_match?: boolean;
};
export type Finding = { kind: string; text: string; remedy: string; address?: string; session?: string };
export type Sessions = { now_ms: number; total: number; offset: number; sessions: Session[]; findings?: Finding[]; no_answer?: NoAnswer[] };

export type LifeEvent = { at_ms: number; kind: string; server?: number; text: string };
export type Life = {
  notes?: { slowed?: { until_ms: number } };
  session: string;
  state: "live" | "ended";
  now_ms: number;
  owner: number;
  timeout_ms: number;
  attached: number;
  end?: {
    cause: string;
    at_ms: number;
    peer?: string;
    silent_ms?: number;
    last_heard_ms?: number;
    ephemerals?: number;
    ephemeral_paths?: string[];
    evidence?: { finding: string };
  };
  connections: {
    finding?: string;
    server: number;
    peer: string;
    identities?: string;
    is_proxied?: boolean;
    opened_ms: number;
    closed_ms?: number;
    heard_ms?: number;
  }[];
};
export type OneSession = {
  ephemerals?: number;
  ephemeral_paths?: string[];
  life: Life;
  circumstances?: { proxy?: string; outage_ms?: number; host_answers?: boolean };
  diagnosis: { cause: string; explanation: string };
  events: LifeEvent[];
  findings?: Finding[];
  may_end: boolean;
  no_answer?: NoAnswer[];
};

export type LossEvent = {
  from_ms: number;
  until_ms: number;
  sessions: number;
  cause: string;
  network?: string;
  servers?: number[];
  ephemerals?: number;
  returned?: number;
  summary: string;
  is_over: boolean;
  examples?: string[];
  recovery?: Recovery;
  is_redacted?: boolean;
};
export type Recovery = {
  state: string;
  text: string;
  recovered_ms?: number;
  znodes?: { path: string; lost: number; of: number; back: number }[];
};
export type Losses = {
  from_ms: number;
  until_ms: number;
  every_ms: number;
  known_since_ms?: number;
  total: number;
  points: { at_ms: number; causes: Record<string, number> }[];
  events: LossEvent[];
  no_answer?: NoAnswer[];
};

export type Kind = "persistent" | "ephemeral" | "container" | "ttl";
export type Acl = { scheme: string; id: string; perms: string };
export type Data = { bytes: number; text?: string; base64?: string; is_cut?: boolean };
export type Znode = {
  path: string;
  kind: Kind;
  owner?: string;
  ttl_ms?: number;
  data?: Data;
  acl_condition?: { version: number; czxid: string };
  stat?: {
    czxid: string;
    mzxid: string;
    pzxid: string;
    ctime_ms: number;
    mtime_ms: number;
    version: number;
    cversion: number;
    aversion: number;
    data_length: number;
    num_children: number;
  };
  acl?: Acl[];
  quota?: { path: string; count?: number; count_limit?: number; bytes?: number; byte_limit?: number };
  may: string[];
};
/** Only `name` is present if the user lacks read permission. */
export type Child = { name: string; kind?: Kind; bytes?: number; num_children?: number; mtime_ms?: number };
export type Children = { path: string; total: number; children: Child[]; next?: string };
export type Watchers = {
  path: string;
  total: number;
  watchers: { session: string; server: number; path: string; kinds: string[] }[];
  next?: string;
  no_answer?: NoAnswer[];
};
export type Contender = {
  path: string;
  access?: "read" | "write";
  session?: string;
  created_ms?: number;
  data?: string;
  client?: { address: string; server: number; timeout_ms: number; silent_ms?: number; condition: string };
};
export type Lock = {
  now_ms: number;
  path: string;
  layout: string;
  summary: string;
  holder_count: number;
  waiter_count: number;
  holders: Contender[];
  waiters: Contender[];
  notes: string[];
  is_redacted?: boolean;
  no_answer?: NoAnswer[];
};
export type Subtree = {
  path: string;
  zxid?: string;
  znodes: number;
  bytes: number;
  ephemerals: number;
  sessions?: string[];
  examples?: string[];
  is_complete: boolean;
};
export type Search = { found: { path: string; in: string; kind: Kind; bytes: number }[]; visited: number; next?: string };

export type LoadRates = Record<
  | `${"cost_ms" | "reads" | "writes" | "read_bytes" | "write_bytes" | "share_wait_ms" | "limit_wait_ms" | "refused"}_per_s`
  | "connections"
  | "slowed",
  number
>;
export type LoadUsage = { used: number; limit?: number };
export type LoadRow = LoadRates & {
  tenant?: string;
  namespace?: string;
  address?: string;
  limits?: { weight: number } & Record<"sessions" | "watches" | "writes_per_s" | "znodes" | "bytes", LoadUsage>;
};
export type Load = Record<"tenants" | "namespaces" | "addresses" | "clients", LoadRow[]> & {
  total: LoadRates;
  tenant_count: number;
  is_redacted?: boolean;
  no_answer?: NoAnswer[];
};

export type HotPath = { path: string; reads_per_s: number; writes_per_s: number; latency_avg_ms?: number; latency_max_ms?: number };
export type HotClient = {
  session?: string;
  server: number;
  address: string;
  received_per_s: number;
  queued?: number;
  last_operation?: string;
};
export type Hot = {
  now_ms: number;
  busiest_paths: HotPath[];
  slowest_paths: HotPath[];
  busiest_clients: HotClient[];
  most_watched: { path: string; watchers: number }[];
  largest_subtrees?: { at_ms: number; subtrees: { path: string; znodes: number; bytes: number }[] };
  no_answer?: NoAnswer[];
};

export type MemberLine = {
  id: number;
  line?: string;
  role: "participant" | "observer";
  state?: Member["state"];
  mode?: Member["mode"];
  zxid?: string;
  lag?: number;
};
export type Members = {
  version?: string;
  members: MemberLine[];
  quorum: { voters: number; needed: number; counting: number; tolerated_failures: number };
  change?: { since_ms: number; text: string; joining?: number[]; leaving?: number[] };
  last_change?: { ended_ms: number; error?: { code: string; message: string; remedy?: string } };
  may_change: boolean;
  why_not?: string;
};

export type Author = {
  kind: "client" | "session_end" | "ensemble";
  session?: string;
  identities?: { scheme: string; id: string }[];
  cause?: string;
};

export type ChangePage = {
  path: string;
  server: number;
  changes: { zxid: string; time_ms: number; kind: string; path: string; author: Author }[];
  has_more: boolean;
  next?: string;
  floor: string;
  oldest_ms?: number;
  last_zxid: string;
};

export type DeletionSearch = {
  path: string;
  server: number;
  state: "searching" | "waiting" | "found" | "uncertain" | "not_found" | "failed";
  at_ms?: number;
  deletion?: { zxid: string; time_ms: number; author: Author; is_ephemeral: boolean; source: string };
  requests?: { time_ms: number; path: string; author: Author }[];
  notes?: string[];
  restore_command?: string;
};

export type WhoAmI = {
  server?: number;
  identities: { scheme: string; id: string }[];
  is_logged_in: boolean;
  is_super: boolean;
  may: { sessions?: boolean; end_sessions?: boolean; change_members?: boolean };
  logins: string[];
};

export interface Tenant {
  name: string;
  subtree: string;
  weight: number;
  identities: string[];
  networks: string[];
  used: Record<"znodes" | "bytes" | "sessions" | "watches" | "writes_per_s", number>;
  limits: Partial<Tenant["used"]>;
  warnings: string[];
}

export interface Tenants {
  total: number;
  may_change: boolean;
  tenants: Tenant[];
  next?: string;
}
