//! The enums of users and ACL policies, with the strings that RocketMQ uses for them on the wire.

/// Declares enums whose variants each have a fixed string on the wire.
macro_rules! words {
    ($($(#[$meta:meta])* $name:ident { $($(#[$variant_meta:meta])* $variant:ident = $word:literal,)+ })+) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_meta])* $variant,)+
        }

        impl $name {
            /// All variants of this enum.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the string that RocketMQ uses for this variant on the wire.
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }

            /// Parses a variant from its string on the wire, in any letter case.
            pub fn from_word(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.word().eq_ignore_ascii_case(word))
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.word())
            }
        }
    )+};
}

words! {
    /// The type of a user, which decides whether its ACL policies are checked.
    UserType {
        /// The user has every right, from every address.
        Super = "Super",
        /// The user has the rights that the user's policies allow.
        Normal = "Normal",
    }

    /// Whether a user is enabled or disabled.
    UserStatus {
        /// The user can sign in.
        Enabled = "enable",
        /// The user keeps the password and the policies, but cannot sign in.
        Disabled = "disable",
    }

    /// The type of a user's ACL policy. Policies are consulted in the order of these variants.
    PolicyType {
        /// The policy with the ACL entries that operators write.
        Custom = "Custom",
        /// The policy whose ACL entries count only if no Custom entry matches. They come from the
        /// default permissions of RocketMQ's ACL 1.0.
        Default = "Default",
    }

    /// The kind of resource that an ACL entry covers.
    ResourceKind {
        /// A whole cluster. Administrative requests need rights on it.
        Cluster = "Cluster",
        /// A namespace. RocketMQ accepts ACL entries for namespaces, but no request needs a right
        /// on one.
        Namespace = "Namespace",
        /// A topic.
        Topic = "Topic",
        /// A consumer group, with its retry topic.
        Group = "Group",
    }

    /// An action on a resource, which an ACL entry allows or denies.
    Action {
        /// In an ACL entry: stands for every action.
        All = "All",
        /// Sending messages.
        Pub = "Pub",
        /// Consuming messages.
        Sub = "Sub",
        /// Creating the resource.
        Create = "Create",
        /// Changing the resource.
        Update = "Update",
        /// Deleting the resource.
        Delete = "Delete",
        /// Reading the resource's settings and statistics, and looking up a topic's messages.
        Get = "Get",
        /// Reading the resource's settings and statistics, but no message and no user.
        List = "List",
    }

    /// Whether an ACL entry allows or denies the requests that it matches.
    Decision {
        /// The request is served.
        Allow = "Allow",
        /// The request is refused.
        Deny = "Deny",
    }
}
