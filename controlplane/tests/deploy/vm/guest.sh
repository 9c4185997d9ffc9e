# shellcheck shell=bash
# Builds, boots and controls one virtual machine under software emulation, for a test that has its own network and mount
# namespaces and a folder `work`. The test is 10.80.0.1 and fd80::1, and the guest is 10.80.0.2 and fd80::2.
: "${work:?}"

# Runs a shell command in the guest: guest COMMAND
guest() { timeout 600 ssh -F "$work/ssh" 10.80.0.2 "$@"; }

# Makes the disk from the folder that system.sh has printed and the files in $work/files: make_disk SYSTEM
make_disk() {
    local root=$work/root
    mkdir -p "$root" "$work/scratch"
    mount -t overlay overlay -o "lowerdir=$1,upperdir=$work/files,workdir=$work/scratch" "$root"
    cp "$root/boot/vmlinuz" "$work/"
    echo guest >"$root/etc/hostname"
    echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
    echo 'nameserver 10.80.0.1' >"$root/etc/resolv.conf"
    md5sum <<<guest | cut -c 1-32 >"$root/etc/machine-id"
    printf '%s\n' '[Match]' Name=eth0 '[Network]' Address={10.80.0.2/24,fd80::2/64} Gateway=10.80.0.1 IPv6AcceptRA=no \
        >"$root/etc/systemd/network/eth0.network"

    ssh-keygen -q -t ed25519 -N '' -f "$work/key"
    install -D -m 600 "$work/key.pub" "$root/root/.ssh/authorized_keys"
    printf '%s\n' 'User root' "IdentityFile $work/key" 'IdentitiesOnly yes' 'BatchMode yes' 'StrictHostKeyChecking no' \
        'UserKnownHostsFile /dev/null' 'LogLevel error' 'ConnectTimeout 20' 'ControlMaster auto' "ControlPath $work/control" \
        'ControlPersist yes' >"$work/ssh"
    printf '%s\n' '[Unit]' After=network.target '[Service]' ConfigurationDirectory=dropbear 'ExecStart=dropbear -F -R -s' \
        >"$root/etc/systemd/system/login.service"

    # This check of firewalld's unit gives up too early for an emulated processor.
    sed -i /^ExecStartPost/d "$root/usr/lib/systemd/system/firewalld.service"
    printf '%s\n' '[Manager]' DefaultTimeoutStartSec=600 >"$root/etc/systemd/system.conf"
    systemctl --root "$root" --quiet add-wants multi-user.target login.service systemd-networkd.service
    systemctl --root "$root" --quiet mask systemd-firstboot getty.target timers.target ldconfig e2scrub_reap
    systemctl --root "$root" --quiet disable firewalld
    mke2fs -q -t ext4 -d "$root" "$work/disk" 3G >/dev/null
    umount "$root"
}

make_network() {
    ip link set lo up
    ip tuntap add lan mode tap
    ip address add 10.80.0.1/24 dev lan
    ip address add fd80::1/64 dev lan nodad
    ip link set lan up
}

# boot [KERNEL_PARAMETER...]
boot() {
    qemu-system-x86_64 -accel tcg -cpu Westmere -m 2048 -nodefaults -display none -no-reboot -kernel "$work/vmlinuz" \
        -append "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet mitigations=off no_timer_check net.ifnames=0 $*" \
        -drive "file=$work/disk,if=none,id=disk,format=raw,cache=unsafe" -device nvme,drive=disk,serial=1 \
        -netdev tap,id=lan,ifname=lan,script=no,downscript=no -device virtio-net-pci,netdev=lan,romfile= \
        -device virtio-rng-pci -serial "file:$work/console" -pidfile "$work/qemu.pid" &
    patience=600 until_ok guest true
}

# Cuts the power, once the guest has written its files.
power_off() {
    local qemu
    qemu=$(cat "$work/qemu.pid")
    guest sync
    ssh -F "$work/ssh" -q -O exit 10.80.0.2
    kill "$qemu"
    tail --pid="$qemu" -f /dev/null
}
