// A module with one command of each kind that the proxy must tell apart. It needs no header: a server gives a module
// its functions by name.
#include <stddef.h>

typedef int (*handler)(void *ctx, void **argv, int argc);

static void (*SetModuleAttribs)(void *ctx, const char *name, int version, int api);
static int (*CreateCommand)(void *ctx, const char *name, handler, const char *flags, int first, int last, int step);
static int (*CreateSubcommand)(void *parent, const char *name, handler, const char *flags, int first, int last, int step);
static void *(*GetCommand)(void *ctx, const char *name);
static void *(*Call)(void *ctx, const char *command, const char *format, ...);
static int (*ReplyWithCallReply)(void *ctx, void *reply);
static int (*ReplyWithLongLong)(void *ctx, long long);
static int (*WrongArity)(void *ctx);
static void (*FreeCallReply)(void *reply);
static int (*StringToLongLong)(void *string, long long *);
static void *(*BlockClient)(void *ctx, handler reply, handler timeout, void *free, long long ms);
static int (*IsKeysPositionRequest)(void *ctx);
static void (*KeyAtPos)(void *ctx, int position);

// as runs a command of the server with the arguments from argv[from] on.
static int as(const char *command, void *ctx, void **argv, int argc, int from) {
	void *reply = Call(ctx, command, "v", argv + from, (size_t)(argc - from));
	if (!reply) return WrongArity(ctx);
	ReplyWithCallReply(ctx, reply);
	FreeCallReply(reply);
	return 0;
}

static int set(void *ctx, void **argv, int argc) { return as("SET", ctx, argv, argc, 1); }
static int get(void *ctx, void **argv, int argc) { return as("GET", ctx, argv, argc, 1); }
static int mset(void *ctx, void **argv, int argc) { return as("MSET", ctx, argv, argc, 1); }
static int size(void *ctx, void **argv, int argc) { return as("DBSIZE", ctx, argv, argc, 1); }
static int boxGet(void *ctx, void **argv, int argc) { return as("GET", ctx, argv, argc, 2); }
static int count(void *ctx, void **argv, int argc) { return ReplyWithLongLong(ctx, argc); }

// last is GET of its last argument, which only a callback reports as a key.
static int last(void *ctx, void **argv, int argc) {
	if (!IsKeysPositionRequest(ctx)) return as("GET", ctx, argv, argc, argc - 1);
	KeyAtPos(ctx, argc - 1);
	return 0;
}

// block is TOY.BLOCK key milliseconds. It waits that long, or with 0 until it is unblocked, and answers 3.
static int block(void *ctx, void **argv, int argc) {
	long long ms;
	if (argc != 3 || StringToLongLong(argv[2], &ms)) return WrongArity(ctx);
	BlockClient(ctx, count, count, NULL, ms);
	return 0;
}

// With an argument, the module is of a version whose TOY.MSET has its keys elsewhere.
int RedisModule_OnLoad(void *ctx, void **argv, int argc) {
	int (*find)(const char *name, void *function) = *(void **)ctx;
#define FIND(name) if (find("RedisModule_" #name, &name)) return 1
	FIND(SetModuleAttribs); FIND(CreateCommand); FIND(CreateSubcommand); FIND(GetCommand); FIND(Call);
	FIND(ReplyWithCallReply); FIND(ReplyWithLongLong); FIND(WrongArity); FIND(FreeCallReply); FIND(StringToLongLong);
	FIND(BlockClient); FIND(IsKeysPositionRequest); FIND(KeyAtPos);
	SetModuleAttribs(ctx, "toy", 1, 1);

	return CreateCommand(ctx, "TOY.SET", set, "write", 1, 1, 1) ||
	       CreateCommand(ctx, "toy.get", get, "readonly", 1, 1, 1) ||
	       CreateCommand(ctx, "toy.mset", mset, "write", 1, -1, argc ? 1 : 2) ||
	       CreateCommand(ctx, "toy.size", size, "readonly", 0, 0, 0) ||
	       CreateCommand(ctx, "toy.last", last, "readonly getkeys-api", 0, 0, 0) ||
	       CreateCommand(ctx, "toy.block", block, "write blocking", 1, 1, 1) ||
	       CreateCommand(ctx, "toy.idle", block, "readonly blocking", 0, 0, 0) ||
	       CreateCommand(ctx, "toy.admin", count, "write admin", 1, 1, 1) ||
	       CreateCommand(ctx, "toy.mode", count, "", 0, 0, 0) ||
	       CreateCommand(ctx, "toy.box", NULL, "", 0, 0, 0) ||
	       CreateSubcommand(GetCommand(ctx, "toy.box"), "get", boxGet, "readonly", 2, 2, 1) ||
	       CreateSubcommand(GetCommand(ctx, "toy.box"), "help", count, "", 0, 0, 0);
}
