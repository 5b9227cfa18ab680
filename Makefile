# Moon's whole build. `make help` lists the targets, and tests/README.md explains how tests are found.
#
# MODE=release|dev|debug|asan|tsan|fuzz   each in its own build/<mode>/; dev is for editing and testing
# WERROR=1 (or CI=1)                  warnings are errors
# T=<name>                            check, check-tsan, sim, fuzz, bench: only this one
# LTO= HARDEN=                        release without link-time optimisation, without run-time hardening
# CCACHE=                             without ccache, which is used where it is installed
# CROSS=aarch64-linux-gnu- CROSS_ROOT=<folder with its usr/>   for another processor (tests/aarch64)
# V=1                                 show the commands

MODE ?= release
# After a change, `make version` writes it into the chart and the SDKs.
VERSION := 0.4.0
PREFIX ?= /usr/local
OUT := build/$(MODE)

ifneq ($(filter-out release dev debug asan tsan fuzz,$(MODE)),)
$(error MODE is one of release dev debug asan tsan fuzz, not $(MODE))
endif

MAKEFLAGS += --no-builtin-rules --no-print-directory
.SUFFIXES:
.DELETE_ON_ERROR:
.SECONDARY:
Q := $(if $(V),,@)

# ---- Modules ("rooms"). Their folders, layers ("floors") and dependencies come from tests/lint/floors.txt.

FLOORS := tests/lint/floors.txt
# The modules, highest layer first, which is the order in which their archives are linked.
ROOMS := $(shell sort -k2,2nr -s $(FLOORS) | awk '$$1 == "room" { print $$3 }')
# BELOW_<room>: all modules that a module may call, directly or through others, highest layer first.
$(foreach line,$(shell awk ' \
    $$1 == "room" { floor[$$3] = $$2; name[++n] = $$3; for (i = 5; i <= NF; i++) may[$$3] = may[$$3] " " $$i } \
    function room_of(path) { while (path != "" && !(path in floor)) { if (!sub(/\/[^\/]*$$/, "", path)) return "" } return path } \
    function visit(r, top,    parts, k, i, t) { \
        k = split(may[r], parts, " "); \
        for (i = 1; i <= k; i++) { t = room_of(parts[i]); \
            if (t != "" && floor[t] < floor[r] && !((top, t) in seen)) { seen[top, t] = 1; visit(t, top) } } } \
    END { for (i = 1; i <= n; i++) { visit(name[i], name[i]); line = "BELOW_" name[i] ":="; \
              for (f = 9; f >= 0; f--) for (j = 1; j <= n; j++) \
                  if (floor[name[j]] == f && ((name[i], name[j]) in seen)) line = line "@" name[j]; \
              print line } }' $(FLOORS)),$(eval $(subst @, ,$(line))))
ifeq ($(ROOMS),)
$(error no rooms in $(FLOORS))
endif

# The sources of a module: its folder and three levels below, except those of another module nested inside it.
room_all = $(filter-out $(foreach r,$(filter $1/%,$(ROOMS)),$r/%),$(sort $(wildcard $1/*.c $1/*/*.c $1/*/*/*.c $1/*/*/*/*.c)))
$(foreach r,$(ROOMS),$(eval SRCS_$r := $(filter-out node/main.c cli/main.c,$(call room_all,$r))))
room_srcs = $(SRCS_$1)
room_of = $(lastword $(sort $(foreach r,$(ROOMS),$(if $(filter $r $r/%,$1),$r))))
lib_of = $(OUT)/lib$(subst /,_,$1).a
# The objects that protoc-c generates from a module's *.proto files. They are in build/, and never committed.
protos_of = $(patsubst %.proto,$(OUT)/%.pb-c.o,$(wildcard $1/*.proto $1/*/*.proto))
# A module without sources has no archive.
libs_of = $(foreach r,$1,$(if $(call room_srcs,$r),$(call lib_of,$r)))
objs_of = $(patsubst %.c,$(OUT)/%.o,$1)

# ---- flags

CC_fuzz := clang
CC := $(CROSS)$(or $(CC_$(MODE)),gcc)
AR_release := gcc-ar
AR := $(CROSS)$(or $(AR_$(MODE)),ar)
ifneq ($(CROSS_ROOT),)
CFLAGS += $(addprefix -isystem $(CROSS_ROOT)/usr/include,/ /$(CROSS:-=))
LDFLAGS += -L$(CROSS_ROOT)/usr/lib/$(CROSS:-=)
endif
# Use ccache if it is installed and its cache folder is writable. It is not part of COMPILE, because objects are the same
# without it.
ifeq ($(origin CCACHE),undefined)
CCACHE := $(shell dir=$$(ccache --get-config cache_dir 2>/dev/null) && mkdir -p "$$dir" 2>/dev/null && [ -w "$$dir" ] && echo ccache)
endif
# ccache learns the headers from the compiler's own list, instead of running the preprocessor first.
export CCACHE_DEPEND ?= 1
# Python sets a locale for its children, so the builds of tests/run would otherwise share nothing with those made by hand.
export CCACHE_SLOPPINESS ?= locale

# Moon is C23. The package, the image and the ARM build use Debian 12's GCC 12, and the fuzzers its clang 14. Those know only a
# draft under its old name, so the sources keep to what that has.
STD := -std=$(if $(shell $(CC) -std=gnu23 -E -x c /dev/null 2>/dev/null),gnu23,gnu2x)

# These warnings are on in every build. They are errors only with WERROR or CI.
WARN := -Wall -Wextra -Wshadow -Wconversion -Wvla -Walloca -Wformat=2 -Wundef -Wstrict-prototypes \
    -Wmissing-prototypes -Wold-style-definition -Wpointer-arith -Wcast-qual -Wcast-align=strict \
    -Wwrite-strings -Wswitch-enum -Wimplicit-fallthrough=5 -Wlogical-op -Wduplicated-cond \
    -Wduplicated-branches -Wnull-dereference -Wdouble-promotion -Wjump-misses-init \
    -Wuse-after-free=3 -Wframe-larger-than=16384
# Sanitizers insert checks into the paths that these warnings analyse, which causes false warnings.
WARN_asan := -Wno-null-dereference -Wno-maybe-uninitialized -Wno-stringop-overread
WARN_tsan := $(WARN_asan)
WARN_dev = $(NO_GUESSES)
# clang reports every use of NAN or INFINITY as the promotion of a float.
WARN_fuzz := -Wno-unknown-warning-option -Wno-double-promotion -Wthread-safety

# Hardening: run-time checks whose only purpose is to stop an attacker. Each costs time, so measure before you add one.
HARDEN ?= -fstack-protector-strong -fstack-clash-protection -D_FORTIFY_SOURCE=3 -ftrivial-auto-var-init=zero
LTO ?= -flto
# On ARM, the compiler would fuse a * b + c into one step that rounds once. Scripts and scores would then differ from x86's.
ARCH := $(if $(filter x86_64-%,$(shell $(CC) -dumpmachine)),-march=x86-64-v2,-ffp-contract=off)

# Debug information names sources relative to the root of the tree, so ccache can reuse what another work tree compiled. gdb
# finds the sources when it is started at the root. Line numbers are enough for stack traces and profiles. Information on
# variables costs a quarter of the build time, so it needs MODE=debug or CFLAGS=-g.
DEBUG := $(if $(filter debug,$(MODE)),-g,-g1) "-fdebug-prefix-map=$(CURDIR)=."
CODE := -pipe $(STD) -D_GNU_SOURCE $(DEBUG) -fno-omit-frame-pointer -fno-strict-aliasing -fno-common $(ARCH)
CODE_release := -O2 -ffunction-sections -fdata-sections $(HARDEN)
# The dev build behaves as a release does, but compiles and links much faster.
CODE_dev := -O1 $(HARDEN)
CODE_debug := -Og -DMOON_TEST $(HARDEN)
# Leave out the UBSan checks whose important cases ASan catches anyway. They cost a third of the build time.
SAN_asan := -fsanitize=address,undefined -fno-sanitize=null,alignment,object-size,pointer-overflow -fno-sanitize-recover=all
SAN_tsan := -fsanitize=thread
SAN_fuzz := -fsanitize=address,undefined -fno-sanitize-recover=all
CODE_asan := -Og -DMOON_SANITIZE -DMOON_TEST $(SAN_asan)
CODE_tsan := -O1 -DMOON_SANITIZE -DMOON_TEST $(SAN_tsan)
CODE_fuzz := -O1 -DMOON_SANITIZE -DMOON_TEST -DMOON_FUZZ $(SAN_fuzz) -fsanitize=fuzzer-no-link

WERROR ?= $(CI)
# This does the work of -Werror, which would keep ccache from sharing objects with other builds. ccache repeats warnings.
FAIL_ON_WARNING = 2>$@.said; status=$$?; cat $@.said >&2; [ $$status = 0 ] && ! grep -qE 'warning:|\[-W' $@.said
COMPILE = $(CC) $(CODE) $(CODE_$(MODE)) $(WARN) $(WARN_$(MODE)) -I. -I$(OUT) $(CFLAGS)
LINK_release := -O2 $(if $(LTO),$(LTO)=auto) -Wl,--gc-sections
# The unit tests are a few hundred programs. If mold is installed, it links them several times as fast.
LINK_asan := $(if $(shell command -v mold),-fuse-ld=mold -Xlinker --no-threads)
LINK_dev := $(LINK_asan)
LINK = $(CC) $(DEBUG) $(ARCH) $(LINK_$(MODE)) $(SAN_$(MODE)) $(LDFLAGS) $(PROFILE_$(PROFILE))

# Third-party libraries, listed by the module that is allowed to use them (floors.txt). They are linked dynamically, so that a
# system upgrade brings their fixes. Lua is linked statically, because Moon replaces functions in its archive. A cross build
# has only static archives. Sanitizers bring their own allocator.
shared = $(if $(CROSS_ROOT),$(patsubst %,-l:lib%.a,$1),$(addprefix -l,$1))
LIBS_shard/base := $(if $(filter release dev debug,$(MODE)),$(call shared,jemalloc)) $(call shared,crypto xxhash) -lpthread -lm
LIBS_shard/rt := $(call shared,uring ssl)
LIBS_shard/offload := $(call shared,lz4)
LIBS_shard/script := -l:liblua5.4.a -Wl,@shard/script/lua51.wrap
LIBS_engines/search/text := $(call shared,stemmer utf8proc)
LIBS_engines := $(call shared,pcre2-8)
LIBS_cluster := $(call shared,protobuf-c)
LIBS_raftlog := $(call shared,raft)
LIBS_node := $(call shared,http_parser)
LIBS_cli := $(call shared,expat edit $(if $(CROSS_ROOT),tinfo bsd md))
# Full RELRO: all symbols are bound at startup, and their tables are read-only from then on.
FULL_RELRO := -Wl,-z,relro,-z,now,--as-needed
third_party = $(foreach r,$1,$(LIBS_$r))

# ---- Programs and their sources

PROGRAMS := $(if $(wildcard node/main.c),$(OUT)/moon) $(if $(wildcard cli/main.c),$(OUT)/moonctl)
UNIT_SRCS := $(sort $(foreach depth,* */* */*/* */*/*/*,$(wildcard tests/unit/$(depth)/test_*.c)))
TSAN_SRCS := $(filter tests/unit/shard/rt/test_mailbox% tests/unit/shard/rt/test_reactor% \
    tests/unit/shard/journal/test_track% tests/unit/engines/search/vector/test_team%,$(UNIT_SRCS))
# tests/sim: sim_*.c are programs, the rest is the simulated world they (and unit tests) run in.
SIM_SRCS := $(sort $(wildcard tests/sim/sim_*.c))
# sim_cluster replaces the bus, so its world stays out of the archive that every test links.
SIM_CLUSTER_SRCS := tests/sim/sim_cluster.c $(sort $(wildcard tests/sim/cluster/*.c))
# sim_group's files stay out of that archive too, because they replace the WAL and all of node/ except node/data/replication/group.
SIM_GROUP_SRCS := tests/sim/sim_group.c $(sort $(wildcard tests/sim/group/*.c))
SIM_PROCESS_SRCS := $(sort $(wildcard node/data/replication/group/*.c tests/sim/group/process_*.c))
FUZZ_SRCS := $(sort $(wildcard tests/fuzz/fuzz_*.c))
BENCH_SRCS := $(sort $(wildcard tests/bench/bench_*.c))
# tests/proc: programs that the system tests run as processes.
PROC_SRCS := $(sort $(wildcard tests/proc/proc_*.c))
HELP_SRCS := $(sort $(filter-out $(SIM_SRCS),$(wildcard tests/lib/*.c tests/sim/*.c)))
HELP_LIB := $(if $(HELP_SRCS),$(OUT)/libtests.a)
one = $(if $(T),$(filter %/$(T).c tests/unit/$(T).c,$1),$1)
bins = $(patsubst %.c,$(OUT)/%,$(call one,$1))
none_named = $(if $(and $(T),$(if $(call one,$1),,x)),$(error no test named $(T)))

.PHONY: all dev run test pytest check check-tsan unit-programs tsan-programs sim sim-programs simulator fuzz fuzz-programs \
    bench bench-programs proc-programs headers lint format tuned install install-service deb dist version docs kustomize clean help FORCE

all: $(PROGRAMS) $(call libs_of,$(ROOMS))

help:
	@echo 'make [MODE=debug|asan]   moon and moonctl in build/<mode>/ (release)'
	@echo 'make dev                 the same in build/dev/, where Python tests look: quick to build, not for measuring'
	@echo 'make run                 what is missing, build, one node in the foreground'
	@echo 'make test                what is missing, build, all tests, one summary'
	@echo 'make pytest T=tests/system/node/requests/txn   make dev, then these Python tests'
	@echo 'make check [T=shard/ds/test_table]   unit tests under ASan and UBSan'
	@echo 'make check-tsan [T=…]    the unit tests with threads under TSan'
	@echo 'make sim [T=…]           simulations with their fixed seeds'
	@echo 'make simulator           the simulator for whole nodes; make dev includes it'
	@echo 'make fuzz [T=…] [FUZZ_SECONDS=10]    every fuzz target for some seconds'
	@echo 'make bench [BENCH=--quick]   moon beside redis-server; tests/bench/README.md'
	@echo 'make bench T=bench_resp  one microbenchmark of tests/bench, release build'
	@echo 'make lint                the rules of the tree alone; make format rewrites by .clang-format'
	@echo 'make install [PREFIX=/usr/local] [DESTDIR=…]'
	@echo 'make install-service                         also the unit for systemd, and /etc/moon/moon.conf'
	@echo 'make tuned               build/tuned/, optimised by a profile; install and deb take it with BIN=build/tuned'
	@echo 'make deb                 a Debian package in build/deb/'
	@echo 'make dist                a whole release in build/dist/: sources, package, chart, SDKs, checksums'
	@echo 'make version             writes VERSION of this file into the chart, the SDKs and the manual'
	@echo 'make docs                writes the pages of commands and settings in docs/reference'
	@echo 'make kustomize           writes deploy/kustomize/moon.yaml from the chart'
	@echo 'make clean               removes what was compiled; build/venv and build/run stay'

# ---- compile

# A release build has three optimisation tiers, so that the compiler's time goes to the code in which commands spend theirs.
# The hot tier is the path of a request, which gets link-time optimisation.
HOT := $(patsubst %,shard/%/%,base db ds exec journal resp rt types) \
    $(patsubst %,shard/cmd/%.c,string string_set hash list set zset keys) \
    $(patsubst %,node/%/%,requests/dispatch data/replication/group) $(patsubst %,node/core/%,conn% worker.c module.c commands.c) \
    $(patsubst %,node/cluster/proxy/%.c,client route job upstream peer written) $(patsubst %,node/cluster/ways/%.c,admit request way peer) \
    $(patsubst %,node/cluster/across/%.c,pipeline serve store wire) cluster/commit/part.c node/cluster/mux/link.c node/cluster/mux/carried.c \
    node/cluster/member/cluster.c cluster/topology/route.c
# The cold tier is the code that operators and the control plane run. Everything else is warm.
COLD := cli/% cluster/% raftlog/% tests/proc/% $(patsubst %,node/%/%,operator data/backup cluster/catalog cluster/sentinel)
# A restore runs these files of moonctl for every key.
PER_KEY := cli/copy/snapshot.c cli/copy/sink.c cli/backup/load.c
tier_of = $(if $(filter $(HOT),$1),hot,$(if $(filter $(COLD),$(filter-out $(PER_KEY),$1)),cold,warm))
# These warnings appear only without link-time optimisation, and are false alarms about paths that cannot be taken.
NO_GUESSES := -Wno-null-dereference -Wno-maybe-uninitialized -Wno-format-truncation
TIER_release_hot = $(or $(LTO),$(NO_GUESSES)) $(PROFILE_$(PROFILE))
TIER_release_warm := $(NO_GUESSES)
TIER_release_cold := -O1 $(NO_GUESSES)
# `make tuned` compiles the hot tier twice: first to collect a profile under deploy/train, then optimised by that profile. Code
# that did not run is compiled as usual. Warnings are off: the normal build shows those of -O2, and a profile adds only false
# ones.
PROFILE_count := -fprofile-generate -w
PROFILE_use := -fprofile-use -fprofile-partial-training -fprofile-correction -Wno-coverage-mismatch -w
# Under ASan, most files take longer to compile than their tests take to run. They are not optimised, and each check is a call
# instead of inline code. That finds the same faults, and compiles a third faster. The exceptions are listed here.
LONG_RUNNING := $(HOT) engines/search/vector/% cluster/% raftlog/% tests/sim/% \
    $(patsubst %,tests/unit/%/%,shard/db shard/ds shard/journal engines/search/vector)
QUICK_asan := -O0 --param asan-instrumentation-with-call-threshold=0 -Wno-frame-larger-than
flags_of = $(TIER_$(MODE)_$(call tier_of,$1)) $(if $(filter $(LONG_RUNNING),$1),,$(QUICK_$(MODE)))

# Parsing the same system headers for each file takes an eighth of a first build, so they are precompiled, once for each tier.
# With ccache they are not, because ccache cannot share such objects and saves the time in its own way.
COMMON_HEADERS := math.h pthread.h stdatomic.h stdio.h stdlib.h string.h $(if $(findstring x86,$(ARCH)),emmintrin.h)
PRECOMPILED := $(if $(CCACHE)$(filter-out release,$(MODE)),,$(patsubst %,$(OUT)/%.h.gch,hot warm cold))
$(OUT)/%.h.gch: $(OUT)/.flags
	@printf '#include <%s>\n' $(COMMON_HEADERS) >$(@:.gch=)
	$(Q)$(COMPILE) $(TIER_$(MODE)_$*) -o $@ $(@:.gch=)

$(OUT)/%.o: %.c $(OUT)/.flags | $(OUT)/version.h $(PRECOMPILED)
	$(if $(V),,$(info $()  CC   $@))
	$(Q)[ -d $(@D) ] || mkdir -p $(@D); $(if $(WERROR),,exec) $(CCACHE) $(COMPILE) $(call flags_of,$<) \
	    $(if $(PRECOMPILED),-include $(OUT)/$(call tier_of,$<).h) -MMD -MP -c -o $@ $< $(if $(WERROR),$(FAIL_ON_WARNING))

# -w: warnings in generated code are not ours to fix. On Debian 13 protoc-c advises using protoc, which would be another
# package.
$(OUT)/%.pb-c.c $(OUT)/%.pb-c.h: %.proto $(OUT)/.flags
	@mkdir -p $(@D)
	$(if $(V),,@echo '  PB   $@')
	$(Q)said=$$(protoc-c --c_out=$(OUT) $< 2>&1) || { echo "$$said" >&2; false; }
$(OUT)/%.pb-c.o: $(OUT)/%.pb-c.c
	$(Q)$(CCACHE) $(COMPILE) -w -c -o $@ $<
# This file records the compiler flags, so that changing them here or on the command line rebuilds what depends on them.
$(OUT)/.flags: FORCE
	@mkdir -p $(@D)
	@echo '$(COMPILE) | $(LINK)' | cmp -s - $@ || echo '$(COMPILE) | $(LINK)' >$@

# This file lists the sources, so that an archive is rebuilt without a source that was moved or removed.
$(OUT)/.sources: FORCE
	@mkdir -p $(@D)
	@echo '$(foreach r,$(ROOMS),$(call room_srcs,$r)) $(HELP_SRCS)' | cmp -s - $@ || \
	    echo '$(foreach r,$(ROOMS),$(call room_srcs,$r)) $(HELP_SRCS)' >$@

# MOON_COMMIT is missing outside a git checkout. The header is rewritten only when its content changes.
$(OUT)/version.h: FORCE
	@mkdir -p $(@D)
	@{ echo '#define MOON_VERSION "$(VERSION)"'; \
	   commit=$$(git rev-parse --short=12 HEAD 2>/dev/null) && echo "#define MOON_COMMIT \"$$commit\""; :; } >$@.$$$$ && \
	 if cmp -s $@.$$$$ $@; then rm -f $@.$$$$; else mv -f $@.$$$$ $@; fi

# The JavaScript of user-defined functions, as the bytes of a C array.
$(OUT)/udf_runtime.h: engines/graph/udf/runtime.js
	@mkdir -p $(@D)
	@{ echo 'static const unsigned char udf_runtime[] = {'; od -An -v -tu1 $< | sed 's/[0-9][0-9]*/&,/g'; echo '0};'; } >$@.$$$$ && mv -f $@.$$$$ $@
$(OUT)/engines/graph/udf/engine.o: $(OUT)/udf_runtime.h

# The console's built files. Their names change with their content, and so does index.html.
CONSOLE_FILES := $(sort $(wildcard node/operator/console/dist/*.* node/operator/console/dist/assets/*)) deploy/manual/settings.txt
$(OUT)/console_files.o: node/operator/http/embed $(CONSOLE_FILES)
	$(if $(V),,@echo '  CC   $@')
	@mkdir -p $(@D)
	$(Q)sh $< node/operator/console/dist $(OUT)/console $(if $(filter release,$(MODE)),11,4) $(CONSOLE_FILES) >$(@:.o=.s)
	$(Q)$(CC) -c -o $@ $(@:.o=.s)
$(call lib_of,node): $(OUT)/console_files.o

define archive_rule
$(call lib_of,$1): $(call objs_of,$(call room_srcs,$1)) $(call protos_of,$1) $(OUT)/.sources
$(if $(call protos_of,$1),$(call objs_of,$(call room_srcs,$1)): | $(patsubst %.o,%.c,$(call protos_of,$1)))
endef
$(foreach r,$(ROOMS),$(if $(call room_srcs,$r),$(eval $(call archive_rule,$r))))
$(OUT)/libtests.a: $(call objs_of,$(HELP_SRCS)) $(OUT)/.sources
$(OUT)/lib%.a:
	$(if $(V),,@echo '  AR   $@')
	@rm -f $@
	$(Q)$(AR) rcs $@ $(filter %.o,$^)

# The generated files that sources include, for tools that read the sources. tests/lint/lint builds them in a folder of its
# own.
headers: $(OUT)/version.h $(OUT)/udf_runtime.h $(foreach r,$(ROOMS),$(patsubst %.o,%.c,$(call protos_of,$r)))

# ---- link

# link_rule: program, its own objects, modules (highest layer first), helper archive, further flags
define link_rule
$1: $2 $4 $(call libs_of,$3) $(OUT)/.flags
	@mkdir -p $$(@D)
	$$(if $$(V),,@echo '  LD   $$@')
	$$(Q)$$(LINK) $(FULL_RELRO) $5 -o $$@ $2 $4 $(call libs_of,$3) $(call third_party,$3) $6
endef

CLI_ROOMS := cli $(BELOW_cli)
NODE_ROOMS := $(filter-out cli,$(ROOMS))
$(eval $(call link_rule,$(OUT)/moon,$(OUT)/node/main.o,$(NODE_ROOMS)))
$(eval $(call link_rule,$(OUT)/moonctl,$(OUT)/cli/main.o,$(CLI_ROOMS)))

# A unit test links only its module and the layers below, so a call into a higher layer fails to link. Files in the test's
# folder or one folder up that are not test_*.c are linked with it.
unit_room = $(call room_of,$(patsubst tests/unit/%/,%,$(dir $1)))
shared_in = $(filter-out $1test_%,$(wildcard $1*.c))
unit_shared = $(call shared_in,$(dir $1)) $(call shared_in,$(dir $(patsubst %/,%,$(dir $1))))
$(foreach s,$(UNIT_SRCS),$(if $(call unit_room,$s),,$(error $s: its folder is no room of $(FLOORS))) \
    $(eval $(call link_rule,$(s:%.c=$(OUT)/%),$(call objs_of,$s $(call unit_shared,$s)),$(call \
        unit_room,$s) $(BELOW_$(call unit_room,$s)),$(HELP_LIB),,-lcmocka)))
$(eval $(call link_rule,$(OUT)/tests/sim/sim_cluster,$(call objs_of,$(SIM_CLUSTER_SRCS)),cluster $(BELOW_cluster),$(HELP_LIB)))
# A copy of node/data/replication/group, with its global variables, for each simulated node: tests/sim/group/process.h.
SIM_PROCESSES := $(foreach n,0 1 2 3,$(OUT)/tests/sim/group/node$n.o)
$(SIM_PROCESSES): tests/sim/group/process.ld $(call objs_of,$(SIM_PROCESS_SRCS))
	$(Q)$(LD) -r -o $@ -T $^
	$(Q)objcopy --wildcard --localize-symbol='*' $@
$(eval $(call link_rule,$(OUT)/tests/sim/sim_group,$(SIM_PROCESSES) $(call objs_of,$(filter-out \
    $(SIM_PROCESS_SRCS),$(SIM_GROUP_SRCS))),cluster raftlog shard/offload shard/snapshot shard/cmd $(BELOW_shard)))
$(foreach s,$(filter-out $(SIM_CLUSTER_SRCS) $(SIM_GROUP_SRCS),$(SIM_SRCS)) $(BENCH_SRCS) $(PROC_SRCS),\
    $(eval $(call link_rule,$(s:%.c=$(OUT)/%),$(call objs_of,$s),$(NODE_ROOMS),$(HELP_LIB))))
$(foreach s,$(FUZZ_SRCS),\
    $(eval $(call link_rule,$(s:%.c=$(OUT)/%),$(call objs_of,$s),$(NODE_ROOMS),$(HELP_LIB),-fsanitize=fuzzer)))

# The simulator for whole nodes (tests/simulator) serves every mode. It replaces functions of libc, whose callers may pass
# NULL where its headers forbid that, and whose arguments it often does not need.
SIMULATOR := $(if $(findstring x86,$(ARCH)),build/simulator/simrun build/simulator/libsim.so)
SIMULATOR_CC = $(CCACHE) gcc $(STD) -D_GNU_SOURCE -U_FORTIFY_SOURCE -O2 $(DEBUG) -I. -fPIC -fno-strict-aliasing \
    -fno-delete-null-pointer-checks -fvisibility=hidden -ftls-model=initial-exec -Wall -Wextra -Wshadow -Wno-unused-parameter \
    -Wno-nonnull -Wno-nonnull-compare -Wno-missing-attributes
simulator_objs = $(patsubst tests/%.c,build/%.o,$1)
build/simulator/%.o: tests/simulator/%.c $(wildcard tests/simulator/*.h)
	@mkdir -p $(@D)
	$(Q)$(SIMULATOR_CC) -c -o $@ $< $(if $(WERROR),$(FAIL_ON_WARNING))
build/simulator/simrun: $(patsubst %,build/simulator/%.o,simrun scheduler wire)
	$(Q)gcc -o $@ $^
build/simulator/libsim.so: $(call simulator_objs,$(filter-out %/simrun.c,$(wildcard tests/simulator/*.c)))
	$(Q)gcc -shared -Wl,-z,now,-Bsymbolic -o $@ $^
simulator: $(SIMULATOR)

# ---- Other targets

run:
	@sh deploy/setup run

test:
	@sh deploy/setup test

dev:
	@$(MAKE) -s $(if $(filter -j%,$(MAKEFLAGS)),,-j$$(nproc)) MODE=dev all simulator build/dev/tests/proc/proc_raft

pytest: dev
	@sh deploy/setup venv
	build/venv/bin/pytest $(or $(T),$(error name the tests, as in T=tests/system/node/requests/txn))

unit-programs: $(call bins,$(UNIT_SRCS))
tsan-programs: $(call bins,$(TSAN_SRCS))
sim-programs: $(call bins,$(SIM_SRCS))
fuzz-programs: $(call bins,$(FUZZ_SRCS))
bench-programs: $(call bins,$(BENCH_SRCS))
proc-programs: $(PROC_SRCS:%.c=$(OUT)/%)

# build_and_run: mode, kind, sources. A program that does not build counts as failed, and the others still run.
define build_and_run
@status=0; $(MAKE) -s -k MODE=$1 $2-programs || status=1; \
    sh tests/run-each $2 $(patsubst %.c,build/$1/%,$(call one,$3)) || status=1; exit $$status
endef

check:
	$(call none_named,$(UNIT_SRCS))
	+$(call build_and_run,asan,unit,$(UNIT_SRCS))

check-tsan:
	+$(call build_and_run,tsan,tsan,$(TSAN_SRCS))

sim:
	$(call none_named,$(SIM_SRCS))
	+$(call build_and_run,asan,sim,$(SIM_SRCS))

export FUZZ_SECONDS ?= 10
fuzz:
	$(call none_named,$(FUZZ_SRCS))
	+$(call build_and_run,fuzz,fuzz,$(FUZZ_SRCS))

# Benchmarks Moon against comparable servers. With T, runs the microbenchmark of one folder.
BESIDE_PEERS = MOON_REFERENCE_BIN="$${MOON_REFERENCE_BIN:-$$(tests/bench/peers)}"
bench:
ifeq ($(T),)
	@$(MAKE) -s MODE=release all
	@$(BESIDE_PEERS) python3 tests/bench/bench.py $(BENCH)
	$(if $(BENCH),,@$(BESIDE_PEERS) python3 tests/bench/queues.py)
	$(if $(MOON_SEARCH_CORPUS),@python3 tests/bench/search.py)
	$(if $(MOON_GRAPH_PEER),@python3 tests/bench/graph.py)
else
	$(call none_named,$(BENCH_SRCS))
	@$(MAKE) -s MODE=release bench-programs
	@for b in $(patsubst %.c,build/release/%,$(call one,$(BENCH_SRCS))); do echo "== $$b"; $$b || exit 1; done
endif

lint:
	@sh deploy/setup venv lint
	@python3 tests/lint/lint

format:
	@sh deploy/setup venv lint
	@git ls-files -co --exclude-standard '*.c' '*.h' | xargs build/lint/venv/bin/clang-format -i

# ---- packages and generated pages

tuned:
	@rm -rf build/tuned
	@$(MAKE) -s MODE=release OUT=build/tuned PROFILE=count build/tuned/moon
	python3 deploy/train build/tuned/moon
	@$(MAKE) -s MODE=release OUT=build/tuned PROFILE=use all

SHARE = $(DESTDIR)$(PREFIX)/share
UNIT_DIR ?= $(PREFIX)/lib/systemd/system
# The folder from which the programs are installed. If you name another folder, its programs are not rebuilt.
BIN := $(OUT)
BINARIES := $(BIN)/moon $(BIN)/moonctl
# install_output: command, file
install_output = install -d $(dir $2) && $1 >$2 && chmod 644 $2

install: $(BINARIES)
	install -D -m 755 -t $(DESTDIR)$(PREFIX)/bin $^
	$(Q)$(call install_output,sh deploy/manual/man-page $(BIN) moon.1,$(SHARE)/man/man1/moon.1)
	$(Q)$(call install_output,sh deploy/manual/man-page $(BIN) moonctl.1,$(SHARE)/man/man1/moonctl.1)
	$(Q)$(call install_output,sh deploy/manual/man-page $(BIN) moon.conf.5,$(SHARE)/man/man5/moon.conf.5)
	$(Q)$(call install_output,$(BIN)/moonctl completion bash,$(SHARE)/bash-completion/completions/moonctl)
	$(Q)$(call install_output,$(BIN)/moonctl completion zsh,$(SHARE)/zsh/site-functions/_moonctl)
	$(Q)$(call install_output,$(BIN)/moonctl completion fish,$(SHARE)/fish/vendor_completions.d/moonctl.fish)
	install -D -m 644 -t $(SHARE)/moon deploy/helm/files/alerts.yaml deploy/helm/files/dashboard.json

# Installs the systemd service. An existing configuration file is kept.
install-service: install
	$(call install_output,sed 's|/usr/local/|$(PREFIX)/|g' deploy/moon.service,$(DESTDIR)$(UNIT_DIR)/moon.service)
	$(call install_output,sed 's|/usr/local/|$(PREFIX)/|g' deploy/moon-backup.service,$(DESTDIR)$(UNIT_DIR)/moon-backup.service)
	install -D -m 644 deploy/moon.sysusers $(DESTDIR)$(PREFIX)/lib/sysusers.d/moon.conf
	test -e $(DESTDIR)/etc/moon/moon.conf || install -D -m 640 -t $(DESTDIR)/etc/moon deploy/moon.conf

deb: $(BINARIES)
	@rm -rf build/deb
	@$(MAKE) -s install-service DESTDIR=build/deb/root PREFIX=/usr UNIT_DIR=/lib/systemd/system
	$(Q)sh deploy/deb/build build/deb/root $(VERSION) $(patsubst -l:%,%,$(filter %.a,$(call third_party,$(ROOMS))))

dist: deb
	$(Q)sh deploy/dist $(VERSION)

version:
	$(Q)sh deploy/stamp-version $(VERSION)

docs: $(BINARIES)
	python3 deploy/manual/reference $(BIN) docs/reference

kustomize:
	helm template moon deploy/helm --no-hooks --set auth.existingSecret=moon >deploy/kustomize/moon.yaml

clean:
	rm -rf build/release build/dev build/tuned build/aarch64 build/debug build/asan build/tsan build/fuzz build/simulator build/deb build/dist build/lint build/test-logs

-include $(patsubst %.c,$(OUT)/%.d,$(foreach r,$(ROOMS),$(call room_all,$r)) \
    $(HELP_SRCS) $(UNIT_SRCS) $(SIM_SRCS) $(SIM_CLUSTER_SRCS) $(SIM_GROUP_SRCS) $(FUZZ_SRCS) $(BENCH_SRCS) $(PROC_SRCS) \
    $(foreach s,$(UNIT_SRCS),$(call unit_shared,$s)))
